//! Machines for nodes to run on: disks, networks and control groups.

pub mod cgroup;
pub mod disk;
pub mod hosts;
pub mod links;
pub mod network;
pub mod packaged;
pub mod wires;
