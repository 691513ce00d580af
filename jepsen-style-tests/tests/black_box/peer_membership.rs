//! Only members of the cluster may propose and fetch bodies.
