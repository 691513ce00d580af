//! Pages for outgoing mail.

mod credentials;
mod keys;
mod overview;
mod server_lines;
mod suspensions;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    overview::routes(routes);
    keys::routes(routes);
    credentials::routes(routes);
    suspensions::routes(routes);
}
