//! Export and recovery from a surviving data directory. Everything here works on a stopped node.
//!
//! | file | content |
//! | --- | --- |
//! | `folder` | `store export --to`: message and envelope files |
//! | `relay`, `export_progress` | `store export --send-to`: the SMTP client, and its record of hand-offs |
//! | `recover` | `cluster recover`: the checks, and the state that the survivor continues with |
//!
//! An export changes nothing, so the directory may be a copy, read-only, or of an earlier version.
//! It needs about as much memory as starting the node does.

pub mod export_progress;
pub mod folder;
pub mod recover;
pub mod relay;
