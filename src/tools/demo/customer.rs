//! The demonstration's destination server. It accepts mail, with STARTTLS on request, and prints
//! each copy's name and whether its bytes are intact.
#![expect(clippy::disallowed_methods, reason = "a server of its own, on a free port")]

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_relay::receive::tls::acceptor;
use tokio::net::TcpListener;

use super::sender::RUN_ID;
use crate::testmail::mail;
use crate::testmail::smtp_client::Connection;
use crate::testmail::smtp_server::{Inbox, serve};

/// More than the demonstration's nodes accept.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Begins the line for a mail with a link to the panel.
pub(super) const MAILED_LINK: &str = "mail to ";

/// Its certificate.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Certificate chain
    #[arg(long)]
    cert: PathBuf,
    /// Key
    #[arg(long)]
    key: PathBuf,
}

/// A copy that was taken.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedCopy {
    /// How often.
    pub times: u64,
    /// Whether all its octets were right each time.
    pub intact: bool,
    /// The first time.
    pub first_at: Instant,
}

/// Serves until it is killed.
///
/// # Errors
/// If it cannot listen.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let tls = acceptor(&[(&options.cert, &options.key)], false, TlsMin::default())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        println!("{}", listener.local_addr()?);
        loop {
            let (stream, _) = listener.accept().await?;
            let tls = tls.clone();
            tokio::spawn(async move {
                drop(serve(Connection::new(Box::new(stream)), tls.as_ref(), &PrintingInbox).await)
            });
        }
    })
}

/// Prints each copy for the demonstration's main process.
struct PrintingInbox;

impl Inbox for PrintingInbox {
    fn message_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }

    fn is_down(&self) -> bool {
        false
    }

    fn has_mailbox(&self, _: &str) -> bool {
        true
    }

    fn deliver(&self, mailboxes: &[String], message: &[u8]) {
        if let Some(link) = panel_link(message) {
            return println!("{MAILED_LINK}{link}");
        }
        let (name, is_intact) = mail::check(RUN_ID, message).unwrap_or(("?", false));
        for mailbox in mailboxes {
            println!("{name}/{mailbox} {}", if is_intact { "intact" } else { "altered" });
        }
    }
}

/// Returns the recipient and the first link of a mail of the panel, or tells of a recovered message.
fn panel_link(message: &[u8]) -> Option<String> {
    let (header, body) = std::str::from_utf8(message).ok()?.split_once("\r\n\r\n")?;
    let to = header.lines().find_map(|line| line.strip_prefix("To: "))?;
    if header.contains("X-Holdfast-Filter: recovered") {
        return Some(format!("{to}: delivered from the quarantine").replace(char::is_control, ""));
    }
    // Joins the soft line breaks of quoted-printable.
    let body = body.replace("=\r\n", "");
    let link = body.split_whitespace().find(|word| word.starts_with("https://127.0.0.1:"))?;
    Some(format!("{to}: {link}").replace(char::is_control, ""))
}
