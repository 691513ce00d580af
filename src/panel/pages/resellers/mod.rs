//! Pages for resellers, and for a customer's terms with one.

mod defaults;
mod manage;
mod terms;

use crate::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    manage::routes(routes);
    defaults::routes(routes);
    terms::routes(routes);
}
