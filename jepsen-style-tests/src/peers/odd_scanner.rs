//! A scanner's socket that listens in on a real scanner, lies, or stands in where none is installed.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::tools::lock;

/// The text to which the shipped rules give 9 points.
pub const SUSPICIOUS: &str = "HOLDFAST-QUARANTINE-TEST";
/// The text that every rspamd takes for certain spam.
pub const GTUBE: &str = "XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X";
const THREADS: usize = 4;

/// The real scanner behind the socket, and what it was sent.
#[derive(Default)]
struct State {
    real: Option<PathBuf>,
    heard: String,
    /// A text, and the answer to the requests that have it.
    lie: Option<(String, String)>,
}

/// The socket. It serves until the test ends.
pub struct OddScanner(Arc<Mutex<State>>);

/// Wraps a result as rspamd does.
pub fn http(json: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{json}", json.len())
}

impl OddScanner {
    /// Listens at `socket` in front of a `real` rspamd or clamd. Without one it scores only the two texts above.
    pub fn start(socket: &Path, real: Option<&Path>) -> OddScanner {
        let listener = Arc::new(UnixListener::bind(socket).expect("the directory is ours"));
        let state = Arc::new(Mutex::new(State { real: real.map(PathBuf::from), ..State::default() }));
        for (listener, state) in vec![(listener, state.clone()); THREADS] {
            std::thread::spawn(move || listener.incoming().flatten().for_each(|it| drop(serve(it, &state))));
        }
        OddScanner(state)
    }

    /// Returns all requests that were meant for the real scanner.
    pub fn heard(&self) -> String {
        lock(&self.0).heard.clone()
    }

    /// Gives `answer` to the requests that contain `text`. An empty answer breaks the connection off.
    pub fn lie(&self, text: &str, answer: &str) {
        lock(&self.0).lie = Some((text.into(), answer.into()));
    }
}

/// Reads one request of either protocol.
fn read_request(stream: &UnixStream) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(stream);
    let mut request = Vec::new();
    if reader.fill_buf()?.starts_with(b"z") {
        reader.read_until(0, &mut request)?;
        let mut length = [u8::from(request == b"zINSTREAM\0"); 4];
        while length != [0; 4] {
            reader.read_exact(&mut length)?;
            request.extend(length);
            reader.by_ref().take(u32::from_be_bytes(length).into()).read_to_end(&mut request)?;
        }
        return Ok(request);
    }
    while reader.read_until(b'\n', &mut request)? > 2 {}
    let head = String::from_utf8_lossy(&request).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.ok_or(io::ErrorKind::InvalidData)?).read_to_end(&mut request).map(|_| request)
}

fn serve(mut stream: UnixStream, state: &Mutex<State>) -> io::Result<()> {
    let request = read_request(&stream)?;
    let text = String::from_utf8_lossy(&request);
    let mut state = lock(state);
    if let Some((_, answer)) = state.lie.as_ref().filter(|(part, _)| text.contains(part)) {
        return stream.write_all(answer.as_bytes());
    }
    let Some(mut real) = state.real.as_ref().map(UnixStream::connect).transpose()? else {
        let rules = [(GTUBE, "GTUBE", 1000), (SUSPICIOUS, "HOLDFAST_QUARANTINE_TEST", 9)];
        let (_, rule, score) = rules.into_iter().find(|it| text.contains(it.0)).unwrap_or(("", "NONE", 0));
        let result =
            format!(r#"{{"score":{score},"action":"no action","symbols":{{"{rule}":{{"score":{score}}}}}}}"#);
        return stream.write_all(http(&result).as_bytes());
    };
    state.heard += &text;
    drop(state);
    real.write_all(&request).and_then(|()| io::copy(&mut real, &mut stream)).map(drop)
}
