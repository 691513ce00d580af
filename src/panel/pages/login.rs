//! Pages for logging in and out.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
