//! API operations for domains.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
