//! Several datacenters: what a cluster does for the other clusters of its fleet, and asks of them.
//!
//! | file | content |
//! | --- | --- |
//! | `link` | calls between clusters, over mutual TLS |

pub mod link;
