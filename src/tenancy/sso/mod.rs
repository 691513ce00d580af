//! Single sign-on by OpenID Connect: the code flow with PKCE, `state` and `nonce`.
//!
//! | file | content |
//! | --- | --- |
//! | `settings` | a customer's issuer, and who may still use a password |
//! | `attempt` | one browser's way to the issuer and back |
//! | `token` | the checks of an ID token |

pub mod attempt;
pub mod settings;
pub mod token;
