//! Small things that several tests need: waiting, finding octets in files, and other people's programs.

use std::fmt::Display;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use foreign_programs::is_bare;
pub use foreign_programs::{is_installed, needed, program, programs, skip};
use memchr::memmem;

/// How long a test waits for what must happen. It is long, so that a slow machine fails no test.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Waits until `condition` holds.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn wait_for(what: &str, condition: impl FnMut() -> bool) {
    wait_within(what, PATIENCE, condition);
}

/// As [`wait_for`], where the time is what the test proves, or grows with the size of a benchmark.
#[track_caller]
pub fn wait_within(what: &str, limit: Duration, condition: impl FnMut() -> bool) {
    assert!(waited(limit, condition), "waited {limit:?} for {what}");
}

/// True if `condition` holds within `limit`. A costly one, such as a command, is asked less and less often.
pub fn waited(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            return true;
        }
        if began.elapsed() > limit {
            return false;
        }
        let factor = if began.elapsed() < Duration::from_secs(2) { 4 } else { 12 };
        let pause = (factor * asked.elapsed()).clamp(Duration::from_millis(25), Duration::from_millis(600));
        std::thread::sleep(pause.min(limit.saturating_sub(began.elapsed())));
    }
}

/// The library by which a program has a wall clock of its own, if it is installed.
pub fn faketime() -> Option<PathBuf> {
    let places = std::fs::read_dir("/usr/lib").ok()?.flatten().map(|entry| entry.path());
    places
        .map(|place| place.join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.is_file() && !is_bare())
}

/// Takes away what that library leaves in shared memory for processes that were killed.
pub(crate) fn forget_clocks(pids: impl Iterator<Item = u32>) {
    for pid in pids {
        let files = [format!("faketime_shm_{pid}"), format!("sem.faketime_sem_{pid}")];
        files.iter().for_each(|file| drop(std::fs::remove_file(Path::new("/dev/shm").join(file))));
    }
}

/// Ranges of ports: one for each test that may run at once.
const LANES: u32 = 16;

/// Yields each number of this process's share of `0..total` once.
///
/// `cargo suite` and nextest give each running test another lane, and so another share. Without a
/// lane, the tests are threads of this process, which has all numbers. `drawn` moves on with each
/// number, so two threads never get the same.
pub(crate) fn draw_from_lane(total: u16, drawn: &AtomicU32) -> impl Iterator<Item = u16> {
    let slot = std::env::var("HOLDFAST_LANE").or_else(|_| std::env::var("NEXTEST_TEST_GLOBAL_SLOT"));
    let lane = slot.ok().and_then(|slot| slot.parse::<u32>().ok());
    let share = u32::from(total) / if lane.is_some() { LANES } else { 1 };
    let first = lane.unwrap_or(0) % LANES * share;
    // The ports of the process before may not be free yet.
    let offset = std::process::id() * 41;
    (0..share).map(move |_| (first + (offset + drawn.fetch_add(1, Ordering::SeqCst)) % share) as u16)
}

/// What load balancers hear from a node's `[smtp] health` when they ask whether it takes mail.
///
/// # Panics
/// If it says nothing.
pub fn ready(health: &str) -> String {
    get(health, "/ready")
}

/// The whole response of a node's `[smtp] health` for a path.
pub(crate) fn get(health: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(health).expect("it listens");
    let mut said = String::new();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("it takes a question");
    stream.read_to_string(&mut said).expect("it answers");
    said
}

/// A port of loopback that is free. Connections that are made meanwhile get none of this range, by which the system chooses for them
/// (`ip_local_port_range`), and tests that run at the same time look elsewhere.
///
/// # Panics
/// If none is free.
pub fn free_port() -> u16 {
    static DRAWN: AtomicU32 = AtomicU32::new(0);
    let mut ports = draw_from_lane(10_000, &DRAWN).map(|number| 10_000 + number);
    let is_free = |port: &u16| {
        let address = ("127.0.0.1", *port);
        std::net::TcpListener::bind(address).is_ok() && std::net::UdpSocket::bind(address).is_ok()
    };
    ports.find(is_free).expect("a free port on 127.0.0.1")
}

/// Locks it, whoever panicked with it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether `needle` stands in any file of a directory.
pub fn files_contain(dir: &Path, needle: &[u8]) -> bool {
    let Ok(entries) = std::fs::read_dir(dir) else { return false };
    entries.flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return files_contain(&path, needle);
        }
        let octets = std::fs::read(&path).unwrap_or_default();
        memmem::find(&octets, needle).is_some()
    })
}

/// Sends a signal such as `TERM` to a process, or to the group `-ID`. True if that exists.
pub fn signal(name: &str, process: impl Display) -> bool {
    let mut shell = Command::new("sh");
    shell.args(["-c", "kill -s \"$0\" -- \"$1\"", name, &process.to_string()]);
    shell.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}

/// Returns the path in `variable`, or else `path` within `target/peers`, where `.ci/install` unpacks
/// peers. Skips the test if nothing is there.
pub fn unpacked(name: &str, variable: &str, path: &str) -> Option<PathBuf> {
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/peers").join(path);
    needed(
        name,
        Some(std::env::var_os(variable).map_or(default, PathBuf::from))
            .filter(|path| path.exists() && !is_bare()),
    )
}

/// True if this process runs as root.
pub(crate) fn runs_as_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// Skips the calling test unless it runs as root.
pub fn root() -> Option<()> {
    needed("root", runs_as_root().then_some(()))
}

/// Full name of the calling test, for running it again in namespaces.
pub(crate) fn test_name() -> String {
    let thread = std::thread::current();
    thread.name().filter(|name| name.contains("::")).expect("a test's thread has its name").into()
}

/// Writes a file that only its owner reads.
///
/// # Panics
/// If it cannot be written.
pub fn secret(path: &Path, text: &str) {
    std::fs::write(path, text).expect("a file can be written");
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).expect("it is ours");
}
