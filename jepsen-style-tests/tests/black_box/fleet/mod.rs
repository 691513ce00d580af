//! Fleets of two or three real clusters. `jepsen_style_tests::fleet` starts and breaks them.

mod alerts;
mod balancer;
mod disasters;
mod greylist;
mod members;
mod rehearsals;
mod relaying;
mod rescue;
mod settings;
mod steering;
mod steering_world;
mod tools;
