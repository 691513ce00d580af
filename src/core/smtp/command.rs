//! Pure. Command lines of a client, parsed once (RFC 5321 §4.1.1).

use super::address::{BadAddress, DOMAIN_BYTES_MAX, Mailbox, ReversePath};
use super::dsn_options::{self, Notify, Ret};
use super::lenient::{self, BLANKS, has_verb, split_address, split_verb};
use super::xclient::{self, XclientAttributes};

/// Longest command line with CRLF, octets: 512 (RFC 5321 §4.5.3.1.4) and room for the parameters of our extensions, of which those of DSN are
/// the longest (RFC 3461 §4).
pub const LINE_BYTES_MAX: usize = 2048;

/// A command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SmtpCommand {
    /// `EHLO name`
    Ehlo(String),
    /// `HELO name`
    Helo(String),
    /// `MAIL FROM:<path> ...`
    Mail(ReversePath, MailParameters),
    /// `RCPT TO:<path> ...`
    Rcpt(ForwardPath, dsn_options::DsnRecipientOptions),
    /// `DATA`
    Data,
    /// `BDAT octets [LAST]` (RFC 3030 §2); the octets follow the line.
    Bdat {
        /// Length of the chunk.
        octets: u64,
        /// Whether the message ends with it.
        last: bool,
    },
    /// `RSET`
    Rset,
    /// `NOOP ...`
    Noop,
    /// `QUIT`
    Quit,
    /// `VRFY ...`
    Vrfy,
    /// `STARTTLS` (RFC 3207)
    StartTls,
    /// `AUTH mechanism [answer]` (RFC 4954)
    Auth(String, Option<String>),
    /// `XCLIENT ...`
    Xclient(XclientAttributes),
    /// `XFORWARD ...`
    Xforward(XclientAttributes),
    /// `HELP ...`
    Help,
    /// `EXPN ...`
    Expn,
}

/// Parameters of MAIL.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MailParameters {
    /// `SIZE=` (RFC 1870 §6); `None` if absent; `u64::MAX` if it has more digits than fit.
    pub size: Option<u64>,
    /// `SMTPUTF8` (RFC 6531 §3.4): addresses and header may be beyond ASCII.
    pub utf8: bool,
    /// `REQUIRETLS` (RFC 8689 §2): it goes on under verified TLS or not at all.
    pub require_tls: bool,
    /// Whether `AUTH=` said who the message is from (RFC 4954 §5). Nobody is believed, and it is not passed on.
    pub auth: bool,
    /// `RET=` and `ENVID=`.
    pub dsn: dsn_options::DsnOptions,
}

/// Whom a message is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ForwardPath {
    /// A mailbox.
    Mailbox(Mailbox),
    /// `<Postmaster>` without a domain, always accepted (RFC 5321 §4.5.1).
    Postmaster,
}

/// What is wrong with a command line; says which reply it gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BadCommand {
    /// 500 5.5.2: not a command of ours.
    Unknown,
    /// 501 5.5.4 or 5.5.2: its argument is malformed.
    Syntax(&'static str),
    /// 501 5.5.4, and the connection ends: how much of what follows is a chunk cannot be told.
    Chunk,
    /// 501 5.1.3: a recipient's address is malformed.
    Address(BadAddress),
    /// 501 5.1.7: the sender's address is malformed.
    Sender(BadAddress),
    /// 555 5.5.4: a parameter that we did not offer (RFC 5321 §4.1.1.11).
    UnknownParameter(String),
}

/// Parses a command line without its CRLF. A sender without a domain gets `own_domain`.
///
/// # Errors
/// [`BadCommand`].
pub fn parse(line: &[u8], own_domain: &str) -> Result<SmtpCommand, BadCommand> {
    if line.iter().any(|b| *b == 0 || *b == b'\r' || *b == b'\n') {
        return Err(BadCommand::Syntax("a NUL, a bare CR or a bare LF in a command"));
    }
    let (verb, argument) = split_verb(line);
    if verb.eq_ignore_ascii_case(b"EHLO") {
        return name(argument).map(SmtpCommand::Ehlo);
    }
    if verb.eq_ignore_ascii_case(b"HELO") {
        return name(argument).map(SmtpCommand::Helo);
    }
    let (Ok(verb), Ok(argument)) = (std::str::from_utf8(verb), std::str::from_utf8(argument).map(str::trim))
    else {
        return Err(BadCommand::Syntax("octets in a command that are neither ASCII nor UTF-8"));
    };
    let bare = |command| {
        if argument.is_empty() {
            Ok(command)
        } else {
            Err(BadCommand::Syntax("this command takes no argument"))
        }
    };
    match verb.to_ascii_uppercase().as_str() {
        "MAIL" => mail(argument, own_domain),
        "RCPT" => rcpt(argument),
        "DATA" => bare(SmtpCommand::Data),
        // BDAT decides where commands resume, so its spelling stays strict.
        "BDAT" if !line.starts_with(verb.as_bytes()) || line.get(4) != Some(&b' ') => Err(BadCommand::Chunk),
        "BDAT" => bdat(argument),
        "RSET" => bare(SmtpCommand::Rset),
        "QUIT" => bare(SmtpCommand::Quit),
        "STARTTLS" => bare(SmtpCommand::StartTls),
        "AUTH" => match argument.split_once(BLANKS) {
            None if argument.is_empty() => Err(BadCommand::Syntax("AUTH takes a mechanism")),
            None => Ok(SmtpCommand::Auth(argument.into(), None)),
            Some((mechanism, answer)) => Ok(SmtpCommand::Auth(mechanism.into(), Some(answer.trim().into()))),
        },
        "XCLIENT" => original(xclient::XCLIENT, argument).map(SmtpCommand::Xclient),
        "XFORWARD" => original(xclient::XFORWARD, argument).map(SmtpCommand::Xforward),
        "NOOP" => Ok(SmtpCommand::Noop),
        "VRFY" => Ok(SmtpCommand::Vrfy),
        "EXPN" => Ok(SmtpCommand::Expn),
        "HELP" => Ok(SmtpCommand::Help),
        _ => Err(BadCommand::Unknown),
    }
}

/// Whether a line is of HTTP: a request, or a field of its header. A web application can be made to send one with commands behind it, from an address that
/// has rights here.
pub fn is_http(line: &[u8]) -> bool {
    let methods = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
    split_verb(line).0.ends_with(b":") || has_verb(line, &methods)
}

fn original(offered: &str, argument: &str) -> Result<XclientAttributes, BadCommand> {
    xclient::parse(offered, argument)
        .ok_or(BadCommand::Syntax("ATTRIBUTE=value is required, with attributes that are offered"))
}

/// Accepts any HELO name that is short enough, even an empty one: the name decides nothing.
fn name(argument: &[u8]) -> Result<String, BadCommand> {
    if argument.len() <= DOMAIN_BYTES_MAX {
        Ok(lenient::helo_name(argument))
    } else {
        Err(BadCommand::Syntax("a host name is required"))
    }
}

fn after_keyword<'a>(argument: &'a str, keyword: &str) -> Result<&'a str, BadCommand> {
    lenient::after_keyword(argument, keyword)
        .ok_or(BadCommand::Syntax("MAIL FROM:<address> or RCPT TO:<address> is required"))
}

/// The parameters after an address, each with its value if it has one. None comes twice (RFC 3461 §4).
fn parameters(text: &str) -> Result<Vec<(String, Option<&str>)>, BadCommand> {
    if !text.is_empty() && !text.starts_with(|c: char| BLANKS.contains(&c) || c.is_ascii_alphabetic()) {
        return Err(BadCommand::Syntax("a space is required after the address"));
    }
    let mut parameters: Vec<(String, Option<&str>)> = Vec::new();
    for word in text.split(BLANKS).filter(|word| !word.is_empty()) {
        let (key, value) = word.split_once('=').map_or((word, None), |(key, value)| (key, Some(value)));
        let key = key.to_ascii_uppercase();
        if parameters.iter().any(|(known, _)| *known == key) {
            return Err(BadCommand::Syntax("a parameter is given twice"));
        }
        parameters.push((key, value));
    }
    Ok(parameters)
}

/// What was parsed of a parameter's value, or why it is none.
fn value<T>(parsed: Option<T>, form: &'static str) -> Result<Option<T>, BadCommand> {
    parsed.map(Some).ok_or(BadCommand::Syntax(form))
}

fn mail(argument: &str, own_domain: &str) -> Result<SmtpCommand, BadCommand> {
    let (path, rest) = split_address(after_keyword(argument, "FROM")?).map_err(BadCommand::Sender)?;
    let mut with = MailParameters::default();
    for (key, given) in parameters(rest)? {
        let text = given.unwrap_or("");
        match key.as_str() {
            // RFC 1870 §3: one to twenty digits.
            "SIZE" => {
                if !(1..=20).contains(&text.len()) || !text.bytes().all(|b| b.is_ascii_digit()) {
                    return Err(BadCommand::Syntax("SIZE takes 1 to 20 digits"));
                }
                with.size = Some(text.parse().unwrap_or(u64::MAX));
            }
            // What is declared changes nothing (RFC 6152 §3): what the message has is seen as it comes.
            "BODY" if ["7BIT", "8BITMIME"].iter().any(|body| text.eq_ignore_ascii_case(body)) => {}
            "BODY" => return Err(BadCommand::Syntax("BODY is 7BIT or 8BITMIME")),
            "SMTPUTF8" if given.is_none() => with.utf8 = true,
            "REQUIRETLS" if given.is_none() => with.require_tls = true,
            "SMTPUTF8" | "REQUIRETLS" => {
                return Err(BadCommand::Syntax("SMTPUTF8 and REQUIRETLS take no value"));
            }
            "AUTH" if !text.is_empty() => with.auth = true,
            "RET" => with.dsn.ret = value(Ret::parse(text), "RET is FULL or HDRS")?,
            "ENVID" => {
                let parsed = dsn_options::DsnOptions::parse_envid(text).filter(|text| !text.is_empty());
                with.dsn.envid = value(parsed, "ENVID takes up to 100 octets of xtext")?;
            }
            _ => return Err(BadCommand::UnknownParameter(key)),
        }
    }
    let parse = if with.utf8 { Mailbox::parse_international } else { Mailbox::parse };
    let from = match path {
        "" => ReversePath(None),
        _ => {
            ReversePath(Some(parse(&lenient::complete(path, Some(own_domain))).map_err(BadCommand::Sender)?))
        }
    };
    Ok(SmtpCommand::Mail(from, with))
}

fn bdat(argument: &str) -> Result<SmtpCommand, BadCommand> {
    let (octets, last) = match argument.split_once(' ') {
        Some((octets, word)) if word.trim().eq_ignore_ascii_case("LAST") => (octets, true),
        Some(_) => return Err(BadCommand::Chunk),
        None => (argument, false),
    };
    let is_number = !octets.is_empty() && octets.bytes().all(|b| b.is_ascii_digit());
    let octets = octets.parse().ok().filter(|_| is_number).ok_or(BadCommand::Chunk)?;
    Ok(SmtpCommand::Bdat { octets, last })
}

/// Whether the address may be beyond ASCII MAIL has said: the session looks at it.
fn rcpt(argument: &str) -> Result<SmtpCommand, BadCommand> {
    let (path, rest) = split_address(after_keyword(argument, "TO")?).map_err(BadCommand::Address)?;
    let mut with = dsn_options::DsnRecipientOptions::default();
    for (key, given) in parameters(rest)? {
        let text = given.unwrap_or("");
        match key.as_str() {
            "NOTIFY" => {
                with.notify =
                    value(Notify::parse(text), "NOTIFY is NEVER, or of SUCCESS, FAILURE and DELAY")?;
            }
            "ORCPT" => {
                let parsed = dsn_options::DsnRecipientOptions::parse_orcpt(text);
                with.orcpt = value(parsed, "ORCPT takes a type, a semicolon and up to 500 octets of xtext")?;
            }
            _ => return Err(BadCommand::UnknownParameter(key)),
        }
    }
    if path.eq_ignore_ascii_case("postmaster") {
        return Ok(SmtpCommand::Rcpt(ForwardPath::Postmaster, with));
    }
    // A recipient's domain decides about route and relaying, so none is filled in.
    let mailbox =
        Mailbox::parse_international(&lenient::complete(path, None)).map_err(BadCommand::Address)?;
    Ok(SmtpCommand::Rcpt(ForwardPath::Mailbox(mailbox), with))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &[u8]) -> Result<SmtpCommand, BadCommand> {
        super::parse(line, "mx.test")
    }

    #[test]
    fn size_is_one_to_twenty_digits() {
        let size = |text: &str| match parse(format!("MAIL FROM:<> SIZE={text}").as_bytes()) {
            Ok(SmtpCommand::Mail(_, with)) => Ok(with.size.unwrap()),
            Ok(_) => unreachable!(),
            Err(e) => Err(e),
        };
        assert_eq!(size("0"), Ok(0));
        assert_eq!(size("99999999999999999999"), Ok(u64::MAX), "beyond 64 bits is too big, not malformed");
        for bad in ["", "-1", "1x", "100000000000000000000"] {
            std::assert_matches!(size(bad), Err(BadCommand::Syntax(_)), "{bad}");
        }
    }

    #[test]
    fn a_chunk_says_how_long_it_is() {
        for (line, octets, last) in
            [("BDAT 0", 0, false), ("bdat 86 last", 86, true), ("BDAT 007  LAST ", 7, true)]
        {
            assert_eq!(parse(line.as_bytes()), Ok(SmtpCommand::Bdat { octets, last }), "{line}");
        }
        for line in [
            "BDAT",
            "BDAT LAST",
            "BDAT -1",
            "BDAT +1",
            "BDAT 1x",
            "BDAT 5 LAST now",
            "BDAT 5 MORE",
            "BDAT 18446744073709551616",
        ] {
            assert_eq!(parse(line.as_bytes()), Err(BadCommand::Chunk), "{line}");
        }
    }

    #[test]
    fn lines_that_are_no_commands() {
        assert_eq!(parse(b"GET / HTTP/1.1"), Err(BadCommand::Unknown));
        std::assert_matches!(parse(b"MAIL FROM:<a@b\n>"), Err(BadCommand::Syntax(_)));
        std::assert_matches!(parse(b"EHLO a\0b"), Err(BadCommand::Syntax(_)));
        std::assert_matches!(parse(b"MAIL FROM:<a@b> XYZ=1"), Err(BadCommand::UnknownParameter(_)));
        std::assert_matches!(parse(b"DATA now"), Err(BadCommand::Syntax(_)));
        std::assert_matches!(
            parse(b"rcpt to: <postmaster>"),
            Ok(SmtpCommand::Rcpt(ForwardPath::Postmaster, _))
        );
    }

    #[test]
    fn parameters_of_mail_and_rcpt() {
        let mail = |text: &str| match parse(format!("MAIL FROM:<a@b> {text}").as_bytes()) {
            Ok(SmtpCommand::Mail(_, with)) => Ok(with),
            Ok(_) => unreachable!(),
            Err(e) => Err(e),
        };
        let with = mail("RET=hdrs ENVID=a+2Bb body=8bitmime SMTPUTF8 SIZE=7").unwrap();
        assert_eq!(with.dsn.to_string(), " RET=HDRS ENVID=a+2Bb");
        assert!(with.utf8 && with.size == Some(7));
        for bad in [
            "RET",
            "RET=NONE",
            "ENVID=",
            "ENVID=a=b",
            "SMTPUTF8=1",
            "REQUIRETLS=1",
            "SIZE=1 SIZE=1",
            "RET=FULL ret=FULL",
        ] {
            std::assert_matches!(mail(bad), Err(BadCommand::Syntax(_)), "{bad}");
        }
        let rcpt = |text: &str| match parse(format!("RCPT TO:<a@b> {text}").as_bytes()) {
            Ok(SmtpCommand::Rcpt(_, with)) => Ok(with),
            Ok(_) => unreachable!(),
            Err(e) => Err(e),
        };
        let with = rcpt("NOTIFY=SUCCESS,DELAY ORCPT=rfc822;a+2Bc@d").unwrap();
        assert_eq!(with.to_string(), " NOTIFY=SUCCESS,DELAY ORCPT=rfc822;a+2Bc@d");
        for bad in
            ["NOTIFY", "NOTIFY=", "NOTIFY=NEVER,DELAY", "ORCPT=a@b", "ORCPT=", "NOTIFY=NEVER NOTIFY=NEVER"]
        {
            std::assert_matches!(rcpt(bad), Err(BadCommand::Syntax(_)), "{bad}");
        }
        std::assert_matches!(rcpt("SIZE=1"), Err(BadCommand::UnknownParameter(_)));
    }

    /// RFC 6531 §3.4: without SMTPUTF8 addresses are ASCII.
    #[test]
    fn addresses_beyond_ascii_take_smtputf8() {
        let parse = |line: &str| parse(line.as_bytes());
        let bad = BadCommand::Sender(BadAddress::NotAscii);
        assert_eq!(parse("MAIL FROM:<\u{fc}@b.example>"), Err(bad));
        assert!(parse("MAIL FROM:<\u{fc}@b.example> SMTPUTF8").is_ok());
        assert!(parse("RCPT TO:<\u{fc}@b.example>").is_ok(), "the session asks MAIL");
        assert_eq!(parse("EHLO \u{fc}.example"), Ok(SmtpCommand::Ehlo("?.example".into())));
    }
}
