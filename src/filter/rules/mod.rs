//! Tries the filter's rules on a corpus, and fits scores or a model to one. It needs no node.
//!
//! | file | content |
//! | --- | --- |
//! | `corpus` | reads labelled mail, and has an rspamd score it |
//! | `fit` | new scores by logistic regression; how well scores divide a corpus |
//! | `learn`, `seed` | teaches the learned model; the one that is shipped |

pub mod corpus;
pub mod fit;
pub mod learn;
pub mod seed;
