//! API operations for the caller's own account.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
