//! The shipped configuration with the scanners of each supported release.

use std::process::Command;
use std::time::{Duration, SystemTime};

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::scanners::Rspamd;
use jepsen_style_tests::tools::{program, wait_for};

use serde_json::json;

use super::protection::UNPROTECTED;
use super::{ANN, BOB, Site, arrived, assert_has, said, virus, with_file};

/// Writes `bytes` as a deflate stream, in blocks so short that no archive's first bytes stay together.
fn deflated(bytes: &[u8]) -> Vec<u8> {
    let block = |it: &[u8]| [&[0, it.len() as u8, 0, !(it.len() as u8), 0xff], it].concat();
    bytes.chunks(3).flat_map(block).chain([1, 0, 0, 0xff, 0xff]).collect()
}

/// Wraps `file` in a ZIP archive without a directory.
fn in_zip(file: &[u8]) -> Vec<u8> {
    let packed = deflated(file);
    let sizes = [packed.len(), file.len()].map(|it| (it as u32).to_le_bytes()).concat();
    [&b"PK\x03\x04\x14\0\0\0\x08\0"[..], &[0; 8], &sizes, b"\x01\0\0\0a", &packed].concat()
}

fn in_tar_gz(file: &[u8]) -> Vec<u8> {
    let header = format!("{:\0<124}{:\0<133}{:\0<255}", "a", format!("{:011o}", file.len()), "ustar");
    let tar = [header.as_bytes(), file].concat();
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\x03";
    [&gzip[..], &deflated(&tar), &[0; 4], &(tar.len() as u32).to_le_bytes()].concat()
}

fn judge_samples(mut site: Site) {
    let Some(dpkg) = program("dpkg-query") else { return };
    site.panel.turn_filter_on(&site.acme);
    // A list without programs takes rspamd's points for them out.
    site.set(json!({ "banned_extensions": ["js"], "refuse_at": 7, "learned": false }));
    site.expect(&with_file("Open it.", "bill.pdf.scr", b"No program"), "clean");
    site.expect(&with_file("Open it.", "bill.pdf.js", b"No program"), "quarantined as banned");
    site.set(json!({ "refuse_at": 15 }));
    said(&site.panel, UNPROTECTED);
    site.expect(&letter(ANN, "Results", "See https://portal.far.example.org/results."), "clean");
    site.expect(&letter(ANN, "Results", SUSPICIOUS), "quarantined as spam");
    site.expect(&with_file("Open it.", "bill.scr", b"No program"), "quarantined as banned");
    site.expect(&virus(), "quarantined as virus");
    let archive = |start: &[u8]| with_file("The scans.", "scans.dat", &[start, &[7; 99]].concat());
    for start in [&b"\x28\xb5\x2f\xfd"[..], b"\x5d\0\0\x80\0", b"PK\x03\x04\x3f\0\x02\0\x0e\0"] {
        site.expect(&archive(start), "UNCHECKED");
    }
    let attached = |file: Vec<u8>| with_file("The scans.", "scans.dat", &file);
    let zstd = b"\x28\xb5\x2f\xfd and its data";
    site.expect(&attached(in_zip(&in_tar_gz(zstd))), "UNCHECKED");
    // Nothing shows that these contain no such archive.
    for start in [&b"BZh91AY&SY"[..], b"\xfd7zXZ\0", b"7z\xbc\xaf\x27\x1c"] {
        site.expect(&attached(in_zip(&[start, &[7; 99]].concat())), "UNCHECKED");
    }
    site.expect(&archive(b"PK\x03\x04\x2e\0\0\0\x0c\0"), "UNCHECKED");
    site.expect(&attached([in_tar_gz(b"Plain"), in_tar_gz(zstd)].concat()), "UNCHECKED");
    site.expect(&attached([&b"A stub"[..], &in_zip(zstd), b"PK\x05\x06", &[0; 18]].concat()), "UNCHECKED");
    site.expect(&attached((0..5).fold(b"Deep".to_vec(), |file, _| in_zip(&file))), "UNCHECKED");
    site.expect(&attached(in_zip(&in_tar_gz(b"A report in plain text"))), "clean");
    site.expect(
        &archive(b"\x78\x9f\x3e\x22\x01\0\x02\x10\x80\x01\0\x08\0\0\0RUN.VBS\0"),
        "quarantined as banned",
    );
    let has_unrar =
        Command::new(dpkg).args(["-S", "libclamunrar_iface"]).output().is_ok_and(|it| it.status.success());
    assert_eq!(said(&site.panel, "doctor").contains("install libclamunrar"), !has_unrar);
    if !has_unrar {
        for offset in [0, 512] {
            site.expect(&archive(&[&vec![b'-'; offset][..], b"Rar!\x1a\x07\x01\0"].concat()), "UNCHECKED");
        }
        site.expect(&attached(in_zip(b"Rar!\x1a\x07\x01\0 and its data")), "UNCHECKED");
    }

    let lists = site.rspamd.socket().with_file_name("lists");
    std::fs::create_dir(&lists).unwrap();
    std::fs::write(lists.join("domains"), "# A list\npest.example.org\n").unwrap();
    std::fs::write(lists.join("networks"), "127.0.0.0/24\n").unwrap();
    let file = std::fs::File::options().write(true).open(lists.join("domains")).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(4 * 86_400)).unwrap();

    let form = |to| {
        format!(
            "Reply-To: Lou <lou@visitor.example>\r\n{}",
            letter(to, "Call me", "Please call.").replace(STRANGER, "forms@acme.example")
        )
    };
    site.expect(&form(ANN), "quarantined as spam");
    site.panel.dns.set("acme.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    site.panel.stranger(3).send("forms@acme.example", BOB, &form(BOB)).unwrap();
    assert_has(&arrived(&site.panel, "bob"), &["X-Holdfast-Filter: clean"]);

    site.rspamd.restart();
    site.set(json!({ "refuse_at": 99 }));
    wait_for("the lists", || {
        let id = site.send_at(1, ANN, &letter(ANN, "Offer", "See https://www.pest.example.org/now."));
        let rules = id.map(|id| site.quarantine(&format!("/{id}-0")).body).unwrap_or_default();
        rules.contains("HOLDFAST_LISTED_DOMAIN") && rules.contains("HOLDFAST_LISTED_NETWORK")
    });
    wait_for("their age", || said(&site.panel, "status").contains("lists are over 3 days old"));
}

#[test]
fn debian_12_judges_archives_and_web_forms() {
    Site::unfiltered("").into_iter().for_each(judge_samples);
}

#[test]
fn debian_13_judges_them_alike() {
    Site::with_rspamd(Rspamd::start_newer, "").into_iter().for_each(judge_samples);
}

#[test]
fn a_unit_shows_errors_only_before_its_socket_exists() {
    let (Some(bash), dir) = (program("bash"), tempfile::tempdir().unwrap()) else { return };
    let socket = dir.path().join("socket");
    let run = || {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/debian/run-scanner");
        let output = Command::new(&bash)
            .arg(script)
            .arg(&socket)
            .args(["sh", "-c", "echo why >&2; exit 3"])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(3));
        [output.stdout, output.stderr].concat()
    };
    assert_eq!(run(), b"why\n");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    assert_eq!(run(), b"");
}
