//! Pages for the steps of a domain's setup.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
