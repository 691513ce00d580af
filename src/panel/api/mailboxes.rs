//! API operations for mailboxes.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
