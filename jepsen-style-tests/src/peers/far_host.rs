//! A destination that notices an envelope behind a final dot, and may stumble over it.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::tools::lock;

/// The host's reaction to an envelope behind a final dot.
#[derive(Clone, Copy, Debug)]
pub enum Quirk {
    /// It answers everything.
    None,
    /// It takes the message, and discards the envelope.
    Discards,
    /// It takes the message, and closes.
    Closes,
    /// It takes the message, and sends these replies besides.
    Adds(&'static str),
    /// It drops the message, and sends this as its reply.
    Drops(&'static str),
    /// It takes the message, and refuses this command of the envelope, or with `.` its content.
    Refuses(&'static str),
    /// It takes the message, and says so once the next has come by another connection.
    Stalls,
}

/// The host's state and observations.
#[derive(Default)]
pub struct Seen {
    /// True while it closes each connection.
    pub is_down: bool,
    /// The wait before each reply to a final dot.
    pub delay: Duration,
    /// The local part and the content of each message that it took.
    pub taken: Vec<(String, String)>,
    /// Number of envelopes that came with a final dot.
    pub ahead: usize,
    /// Number of open connections.
    pub open: usize,
}

/// A running host. It refuses `bounce*` at RCPT, and `spam*` after the content.
pub struct FarHost {
    /// `HOST:PORT`.
    pub address: String,
    seen: Arc<Mutex<Seen>>,
}

impl FarHost {
    /// Starts it. The quirk spares the first `good` envelopes that come with a dot.
    pub fn start(quirk: Quirk, good: usize) -> FarHost {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let host = FarHost {
            address: listener.local_addr().expect("it is bound").to_string(),
            seen: Arc::default(),
        };
        let seen = host.seen.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().filter(|_| !lock(&seen).is_down) {
                let seen = seen.clone();
                std::thread::spawn(move || {
                    lock(&seen).open += 1;
                    drop(serve(&stream, quirk, good, &seen));
                    lock(&seen).open -= 1;
                });
            }
        });
        host
    }

    /// Locks its state.
    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }
}

fn local_part(rcpt: &str) -> Option<String> {
    Some(rcpt.split_once("TO:<")?.1.split('@').next()?.into())
}

fn serve(mut stream: &TcpStream, quirk: Quirk, good: usize, seen: &Mutex<Seen>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BufReader::with_capacity(1 << 16, stream);
    let mut to = None;
    let mut refused = "";
    let mut say = |text: &str| stream.write_all(text.as_bytes());
    say("220 far.example\r\n")?;
    loop {
        let mut line = String::new();
        if input.read_line(&mut line)? < 4 || lock(seen).is_down {
            return Ok(());
        }
        match &line[..4] {
            verb if verb == refused => say("550 5.7.1 Not so fast\r\n")?,
            "EHLO" => say("250-far.example\r\n250 PIPELINING\r\n")?,
            "RCPT" if refused == "MAIL" => say("503 5.5.1 No sender\r\n")?,
            "RCPT" if line.contains("<bounce") => say("550 5.1.1 Unknown\r\n")?,
            "MAIL" | "RCPT" => say("250 Ok\r\n").map(|()| to = local_part(&line))?,
            "RSET" => say("250 Ok\r\n").map(|()| (to, refused) = (None, ""))?,
            "DATA" if to.is_none() => say("554 5.5.1 No recipients\r\n")?,
            "DATA" => {
                say("354 Go\r\n")?;
                while !line.ends_with("\r\n.\r\n") {
                    if input.read_line(&mut line)? == 0 {
                        return Ok(());
                    }
                }
                let to = to.take().unwrap_or_default();
                let next = local_part(&String::from_utf8_lossy(input.buffer()));
                let mut state = lock(seen);
                state.ahead += usize::from(next.is_some());
                let quirk = if next.is_some() && state.ahead > good { quirk } else { Quirk::None };
                let delay = state.delay;
                let reply = match quirk {
                    Quirk::Drops(reply) => reply,
                    _ if to.starts_with("spam") || refused == "." => "554 5.7.1 Unwanted\r\n",
                    _ => {
                        state.taken.push((to, line));
                        "250 Taken\r\n"
                    }
                };
                drop(state);
                std::thread::sleep(delay);
                while matches!(quirk, Quirk::Stalls)
                    && lock(seen).taken.iter().all(|it| Some(&it.0) != next.as_ref())
                {
                    std::thread::sleep(Duration::from_millis(50));
                }
                say(reply)?;
                match quirk {
                    Quirk::Discards => input.consume(input.buffer().len()),
                    Quirk::Closes => return Ok(()),
                    Quirk::Adds(replies) => say(replies)?,
                    Quirk::Refuses(verb) => refused = verb,
                    Quirk::None | Quirk::Drops(_) | Quirk::Stalls => {}
                }
            }
            _ => return say("221 Bye\r\n"),
        }
    }
}
