//! Pages for single sign-on: its settings, and the way in.

mod login;
mod settings;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    login::routes(routes);
    settings::routes(routes);
}
