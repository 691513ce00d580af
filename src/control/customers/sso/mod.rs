//! Single sign-on for customers' administrators.
//!
//! | file | content |
//! | --- | --- |
//! | `issuer` | the requests to an issuer: discovery, and redeeming a code |
//! | `settings` | showing and changing a customer's settings |
//! | `login` | logging in, accepting an invitation, and linking an account |

mod issuer;
pub mod login;
pub mod settings;
