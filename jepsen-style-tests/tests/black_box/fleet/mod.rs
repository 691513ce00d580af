//! Fleets of two or three real clusters. `jepsen_style_tests::fleet` starts and breaks them.

mod alerts;
mod disasters;
mod members;
mod rehearsals;
mod relaying;
mod rescue;
mod settings;
mod tools;
