//! API operations for the egress addresses.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
