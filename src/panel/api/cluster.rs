//! API operations for the cluster.

use crate::panel::prelude::*;

pub(super) fn routes(_routes: &mut Routes) {}
