//! Pure. SMTP AUTH (RFC 4954) with PLAIN (RFC 4616) and LOGIN, for server and client.
//!
//! | mechanism | challenges | responses |
//! | --- | --- | --- |
//! | PLAIN | empty | authorization identity, user name and password, separated by NUL |
//! | LOGIN | `Username:`, `Password:` | one value each |

use std::fmt;

use data_encoding::BASE64;

/// Longest name and longest password, octets.
const PART_BYTES_MAX: usize = 255;

/// A name and its password. What is printed of it is the name.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The name.
    pub name: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} and a password", self.name)
    }
}

/// What a client is to say next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Exchange {
    /// All of PLAIN.
    Plain,
    /// The name, in LOGIN.
    Name,
    /// The password, in LOGIN.
    Password {
        /// Whose.
        name: String,
    },
}

/// What came of a client's words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthStep {
    /// This is to be asked (334).
    Ask(Exchange),
    /// It has said all.
    Done(Credentials),
    /// 501: it gave up, or its words are malformed.
    Bad(&'static str),
}

impl Exchange {
    /// The exchange of a mechanism, if it is known.
    pub fn of(mechanism: &str) -> Option<Exchange> {
        match mechanism.to_ascii_uppercase().as_str() {
            "PLAIN" => Some(Exchange::Plain),
            "LOGIN" => Some(Exchange::Name),
            _ => None,
        }
    }

    /// What the client is asked, in Base64.
    pub fn challenge(&self) -> String {
        BASE64.encode(match self {
            Exchange::Plain => b"",
            Exchange::Name => b"Username:",
            Exchange::Password { .. } => b"Password:",
        })
    }

    /// Takes the client's answer. `=` is an empty one where it stands behind AUTH (RFC 4954 §4).
    pub fn answer(self, line: &[u8]) -> AuthStep {
        if line == b"*" {
            return AuthStep::Bad("Authentication aborted");
        }
        let decoded = if line == b"=" { Ok(Vec::new()) } else { BASE64.decode(line) };
        let text = decoded.ok().and_then(|octets| String::from_utf8(octets).ok());
        let Some(text) = text else { return AuthStep::Bad("Error: not Base64 of UTF-8") };
        let (name, password) = match self {
            Exchange::Name if is_part(&text) => return AuthStep::Ask(Exchange::Password { name: text }),
            Exchange::Password { name } => (name, text),
            Exchange::Plain => match text.split('\0').collect::<Vec<_>>()[..] {
                // Nobody acts for somebody else.
                [for_whom, name, password] if for_whom.is_empty() || for_whom == name => {
                    (name.into(), password.into())
                }
                _ => return AuthStep::Bad("Error: not of the form of PLAIN"),
            },
            Exchange::Name => return AuthStep::Bad("Error: not a name"),
        };
        if is_part(&name) && is_part(&password) {
            AuthStep::Done(Credentials { name, password })
        } else {
            AuthStep::Bad("Error: not a name and a password")
        }
    }
}

fn is_part(text: &str) -> bool {
    (1..=PART_BYTES_MAX).contains(&text.len()) && !text.contains('\0')
}

impl Credentials {
    /// The answer to PLAIN.
    pub fn plain(&self) -> String {
        BASE64.encode(format!("\0{}\0{}", self.name, self.password).as_bytes())
    }

    /// The answers to LOGIN.
    pub fn login(&self) -> [String; 2] {
        [&self.name, &self.password].map(|part| BASE64.encode(part.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_understand_each_other() {
        let own = Credentials { name: "ann".into(), password: "pass w\u{f6}rd".into() };
        assert_eq!(Exchange::Plain.answer(own.plain().as_bytes()), AuthStep::Done(own.clone()));
        let [name, password] = own.login();
        let AuthStep::Ask(next) = Exchange::Name.answer(name.as_bytes()) else { panic!("no question") };
        assert_eq!(next.challenge(), "UGFzc3dvcmQ6");
        assert_eq!(next.answer(password.as_bytes()), AuthStep::Done(own.clone()));
        assert!(!format!("{own:?}").contains("pass w"));
    }

    #[test]
    fn what_is_malformed_is_refused() {
        let plain = |text: &str| Exchange::Plain.answer(BASE64.encode(text.as_bytes()).as_bytes());
        for bad in ["", "ann", "\0ann", "\0ann\0", "\0\0x", "bob\0ann\0x", "\0ann\0x\0y"] {
            std::assert_matches!(plain(bad), AuthStep::Bad(_), "{bad:?}");
        }
        std::assert_matches!(plain("ann\0ann\0x"), AuthStep::Done(_));
        std::assert_matches!(plain(&format!("\0ann\0{}", "x".repeat(256))), AuthStep::Bad(_));
        for bad in [&b"*"[..], b"=", b"%%", b"YW5u\0", b"YW5uYQ"] {
            std::assert_matches!(Exchange::Name.answer(bad), AuthStep::Bad(_), "{bad:?}");
        }
    }
}
