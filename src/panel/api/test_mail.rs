//! API operations for test mails.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
