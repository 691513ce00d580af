//! API operations for the activity.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
