//! Pages for quarantined mail: the list, one message, and the page behind a digest's link.

mod link;
mod list;
pub(super) mod message;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    list::routes(routes);
    message::routes(routes);
    link::routes(routes);
}
