//! Pages for the filter: a domain's settings, a mailbox's exceptions, senders, and the model.

mod domain;
pub(super) mod fields;
mod mailbox;
mod model;
mod presets;
mod protection;
pub(super) mod senders;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    domain::routes(routes);
    mailbox::routes(routes);
    model::routes(routes);
    senders::routes(routes);
}
