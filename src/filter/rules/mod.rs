//! Tries the filter's rules on a corpus, and fits scores or a model to one. It needs no node.
//!
//! | file | content |
//! | --- | --- |
//! | `corpus` | reads labelled mail, and has an rspamd score it |
//! | `folders`, `forwards` | the files of mail below a path; the mail within a forward |
//! | `fit` | new scores by logistic regression; how well scores divide a corpus |
//! | `learn`, `seed` | teaches the learned model; the one that is shipped |
//! | `examples`, `training` | the mail that a node has collected; the models that a cluster makes of it |
//! | `everyday` | ordinary mail that no model may quarantine |

pub mod corpus;
pub mod everyday;
pub mod examples;
pub mod fit;
mod folders;
mod forwards;
pub mod learn;
pub mod seed;
pub mod training;
