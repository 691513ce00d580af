//! Pages for the filter: a domain's settings, a mailbox's exceptions, and sender lists.

mod domain;
pub(super) mod fields;
mod mailbox;
mod presets;
mod protection;
pub(super) mod senders;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    domain::routes(routes);
    mailbox::routes(routes);
    senders::routes(routes);
}
