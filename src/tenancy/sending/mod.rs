//! Pure. The records and rules of the mail that customers send through us.
//!
//! | file | content |
//! | --- | --- |
//! | `credential` | logins, networks and cloud tenants, and the index that finds them |
//! | `settings` | a customer's limits; a domain's demand for TLS |
//! | `suspension` | reached limits, and the removal of their waiting mail |
//! | `denial` | the reasons for a refusal, with their replies |
//! | `applicant` | which credential a client has |
//! | `srs` | the envelope sender of forwarded mail, and the way back |
//! | `refusal_mail` | tells administrators that we refuse their server's mail |
//! | `grant` | whether a client may send as an address, and which key signs |

pub mod applicant;
pub mod credential;
pub mod denial;
pub mod grant;
pub mod refusal_mail;
pub mod settings;
pub mod srs;
pub mod suspension;
