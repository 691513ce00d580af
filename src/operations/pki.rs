//! Operations for the cluster's certificates.
