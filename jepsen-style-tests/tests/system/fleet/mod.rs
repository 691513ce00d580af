//! Fleets of real clusters. `jepsen_style_tests::fleet` starts and breaks them.

pub(crate) mod alerts;
mod balancer;
mod cells;
mod disasters;
mod fire;
mod greylist;
pub(crate) mod members;
mod rehearsals;
mod rescue;
mod returns;
mod settings;
mod steering;
mod steering_world;
mod tools;
