//! Checks that the scanners find their samples, and that they are confined as customers are told.
//!
//! A socket names the process behind it, whose network and files are then read from `/proc`.
#![expect(clippy::disallowed_methods, reason = "reads what the kernel tells of the scanners' processes")]

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::config::filter::Scanner;
use holdfast_core::text::short_duration;
use holdfast_filter::scanners::{PROBE_TIMEOUT, SIGNATURES_AGE_MAX_S};
use holdfast_filter::source::ScanError;
use holdfast_filter::{clamd, rspamd};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::finding::Findings;

/// The type of a tmpfs in `statfs`.
const TMPFS_MAGIC: u64 = 0x0102_1994;
/// clamd's `StreamMaxLength` unless it is set.
const STREAM_BYTES_DEFAULT: u64 = 100 << 20;

pub(super) async fn check(config: &Config, findings: &mut Findings) {
    for (scanner, socket) in config.filter.scanners() {
        let name = scanner.word();
        let unit = scanner.unit();
        if let Err(why) =
            timeout(PROBE_TIMEOUT, probe(scanner, socket, findings)).await.unwrap_or(Err(ScanError::Silent))
        {
            findings.fail(format!(
                "the scanner `{name}` at {} {why}; see `systemctl status {unit}`",
                socket.display()
            ));
            continue;
        }
        let peer = UnixStream::connect(socket).await.and_then(|stream| stream.peer_cred());
        let process = peer.ok().and_then(|peer| peer.pid()).map(|pid| PathBuf::from(format!("/proc/{pid}")));
        let is_checked = process.and_then(|process| match scanner {
            Scanner::Local => check_network(&process, findings),
            Scanner::Full => Some(()),
            Scanner::Clamd => check_clamd(&process, config.smtp.max_message_bytes.0, findings),
        });
        if is_checked.is_none() {
            findings.warn(format!(
                "the confinement of `{name}` cannot be seen; run doctor as root, and the scanner as {unit}"
            ));
        }
    }
    match Scanner::ALL.map(|scanner| config.filter.socket(scanner).is_some()) {
        [false, false, true] => findings.warn("filtered mail gets no spam score; set [filter] local"),
        [true, _, false] | [_, true, false] => {
            findings.warn("filtered mail is not searched for viruses; set [filter] clamd")
        }
        _ => {}
    }
}

async fn probe(scanner: Scanner, socket: &Path, findings: &mut Findings) -> Result<(), ScanError> {
    if scanner != Scanner::Clamd {
        return rspamd::probe(socket)
            .await
            .map(|()| findings.ok(format!("the scanner `{}` finds the sample of spam", scanner.word())));
    }
    let signatures = clamd::probe(socket).await?;
    if signatures.find_sample {
        findings.ok("the scanner `clamd` finds the test virus")
    } else {
        findings.warn("the scanner `clamd` misses the test virus, EICAR")
    }
    if signatures.opens_rar {
        findings.ok("clamd looks into RAR archives")
    } else {
        findings.warn("clamd cannot open RAR archives, so they arrive UNCHECKED; install libclamunrar from Debian's non-free, and restart holdfast-clamd")
    }
    match signatures.published_unix_s.map(|at| clock::unix_s().saturating_sub(at)) {
        Some(age_s @ ..=SIGNATURES_AGE_MAX_S) => {
            findings.ok(format!("the virus signatures are {} old", short_duration(age_s)))
        }
        Some(age_s) => {
            findings.warn(format!("the virus signatures are {} old; run freshclam", short_duration(age_s)))
        }
        None => findings.warn("clamd lacks the official virus signatures; run freshclam"),
    }
    Ok(())
}

fn check_network(process: &Path, findings: &mut Findings) -> Option<()> {
    let [v4, v6] = ["net/route", "net/if_inet6"].map(|file| fs::read_to_string(process.join(file)).ok());
    let v4 = v4?;
    let v6 = v6.unwrap_or_default();
    let routed = v4.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    match routed
        .chain(v6.lines().filter_map(|line| line.split_whitespace().last()))
        .find(|device| *device != "lo")
    {
        None => findings.ok("the scanner `local` has no network"),
        Some(device) => findings
            .warn(format!("the scanner `local` can reach a network by {device}; run it as holdfast-rspamd")),
    }
    Some(())
}

fn check_clamd(process: &Path, message_bytes_max: u64, findings: &mut Findings) -> Option<()> {
    let seen = |path: &str| {
        path.strip_prefix('/').map_or(process.join("cwd").join(path), |it| process.join("root").join(it))
    };
    let line = fs::read_to_string(process.join("cmdline")).ok()?.replace("--config-file=", "-c\0");
    let file = line
        .split('\0')
        .skip_while(|word| !["-c", "--config-file"].contains(word))
        .nth(1)
        .unwrap_or("/etc/clamav/clamd.conf");
    let text = fs::read_to_string(seen(file)).ok()?;
    let value = |key: &str| {
        text.lines()
            .rev()
            .find_map(|line| Some(line.trim().strip_prefix(key)?.strip_prefix([' ', '\t'])?.trim()))
    };
    let folder = value("TemporaryDirectory").unwrap_or("/tmp");
    match rustix::fs::statfs(seen(folder)).ok()?.f_type as u64 {
        TMPFS_MAGIC => findings.ok("clamd keeps mail in memory only"),
        _ => findings
            .warn(format!("clamd writes mail in the clear to {folder}; put its TemporaryDirectory on tmpfs")),
    }
    let bytes = |size: &str| {
        let digits = size.trim_end_matches(char::is_alphabetic);
        let power =
            ["", "K", "M", "G"].iter().position(|unit| unit.eq_ignore_ascii_case(&size[digits.len()..]))?;
        digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
    };
    if value("StreamMaxLength").and_then(bytes).unwrap_or(STREAM_BYTES_DEFAULT) <= message_bytes_max {
        findings.warn(format!(
            "clamd would turn large mail away; raise StreamMaxLength in {file} above max_message_bytes"
        ));
    }
    if !matches!(value("AlertExceedsMax"), Some("yes" | "true" | "1")) {
        findings.fail(format!(
            "clamd passes what lies beyond its limits as clean; set AlertExceedsMax in {file}"
        ));
    }
    Some(())
}
