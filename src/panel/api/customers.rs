//! API operations for customers.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
