//! The document that answers an auditor's questions.
//!
//! | file | content |
//! | --- | --- |
//! | `document` | its questions, marked answers and lists |
//! | `page` | its printable form |
//! | `signed` | the signature at the end of each file |

pub mod document;
mod page;
pub mod signed;
