//! Tries the filter's rules on a corpus, and fits new scores to one. It needs no node.
//!
//! | file | content |
//! | --- | --- |
//! | `corpus` | reads labelled mail, and has an rspamd score it |
//! | `fit` | new scores by logistic regression; how well scores divide a corpus |

pub(crate) mod corpus;
pub(crate) mod fit;
