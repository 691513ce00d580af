//! Answers an auditor's questions. A customer's evidence has no other customer's names or figures.
//!
//! | file | content |
//! | --- | --- |
//! | `facts` | what the clusters and stores report, and where that ends |
//! | `people` | who has access, who looked, what changed |
//! | `mail` | TLS, copies, erasure, the domains' settings |
//! | `operation` | logs, encryption at rest, drills, availability |
//! | `statements` | what the operator states |
//! | `files` | the request, and its signed files |

mod facts;
pub mod files;
mod mail;
mod operation;
mod people;
pub mod statements;
