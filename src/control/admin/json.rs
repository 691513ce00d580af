//! Pure. Converts the results of route checks and pauses to their answers.

use holdfast_core::queue::tables::pauses::RoutePause;
use serde_json::{Value, json};

use super::answers::pause::{Pause, PauseChanged};
use super::answers::route_check::{CheckedDomain, CheckedHost};
use crate::operations::route_check::{HostCheck, RouteCheck};
use crate::operations::shared_config::PauseSet;

pub(super) fn host_check(check: HostCheck) -> CheckedHost {
    check.into()
}

pub(super) fn route_check(asked_domain: &str, check: RouteCheck) -> Value {
    json!(CheckedDomain::new(asked_domain, check))
}

pub(super) fn pause(name: &str, pause: &RoutePause) -> Value {
    json!(Pause::new(name, pause))
}

pub(super) fn pause_set(set: &PauseSet) -> Value {
    json!(PauseChanged::from(set))
}
