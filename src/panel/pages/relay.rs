//! Pages for a domain's relay.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
