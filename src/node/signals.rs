//! The signals that stop a node, reload its settings or reopen its mail log.
//!
//! On SIGTERM the node exits with 0 within about 30 s. Clients get 421, but have 10 s to finish a
//! message. Leadership goes to the most up-to-date follower, and the rest of the time is spent
//! waiting for the replies to mail that was sent.

use holdfast_events::maillog::diagnostics;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Each of these hears what is said after it was made.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    user: Signal,
}

/// What was said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignalAction {
    /// SIGTERM or SIGINT: stop.
    Stop,
    /// SIGHUP: read the settings again.
    Reload,
    /// SIGUSR1: reopen the mail log, and nothing else.
    ReopenLog,
}

impl Signals {
    /// Ready to hear.
    ///
    /// # Errors
    /// If the system does not let it.
    pub(crate) fn new() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            user: signal(SignalKind::user_defined1())?,
        })
    }

    /// The next one.
    pub(crate) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.interrupt.recv() => SignalAction::Stop,
            _ = self.hangup.recv() => SignalAction::Reload,
            _ = self.user.recv() => SignalAction::ReopenLog,
        }
    }

    /// Ends the process when it is to stop. Nothing is lost: a start bears to be cut off anywhere.
    pub(crate) async fn exit_on_stop(mut self, name: String) {
        while self.next().await != SignalAction::Stop {}
        diagnostics::line(&format!("holdfast: {name}: stopped before it served"));
        std::process::exit(0);
    }
}
