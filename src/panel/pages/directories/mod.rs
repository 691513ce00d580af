//! Pages for directories: the list, the last run, and the settings.

mod run;
mod settings;

use crate::routes::Routes;

pub(super) use settings::unencrypted_warning;

pub(super) fn routes(routes: &mut Routes) {
    run::routes(routes);
    settings::routes(routes);
}
