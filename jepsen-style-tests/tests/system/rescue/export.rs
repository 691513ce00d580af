//! `store export`: damage, keys, full disks, older formats and relays.

use std::os::unix::fs::{FileExt, PermissionsExt};

use jepsen_style_tests::kept;
use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::tools::{free_port, secret};

use super::*;

/// Offsets within a record: of a byte in its header, and of one in a small message's body.
const HEADER: u64 = 20;
const BODY: u64 = 1500;

/// Inverts the byte at `offset` of each record.
fn damage(dir: &Path, records: &[Value], offset: u64) {
    assert!(!records.is_empty());
    for record in records {
        let path = dir.join(record["file"].as_str().unwrap());
        let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
        let at = record["offset"].as_u64().unwrap() + offset;
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[!byte[0]], at).unwrap();
    }
}

/// Unpacks node 1's directory of an earlier version into `scratch`.
fn unpack(feature: &str, scratch: &Path) -> PathBuf {
    kept::tar("xzf", &kept::archive(feature), scratch, &[]);
    scratch.join("data/node-1")
}

#[test]
fn p9_an_export_saves_what_is_whole_and_names_the_rest() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = start(&customer);
    let dir = nodes.data(1);
    let all = ["first", "large", "last"];
    let ids = all.map(|name| send(&nodes, 1, name, &["r"]));
    wait_stored(&nodes, 1, "last");
    let unused = nodes.dir().join("unused");
    expect(export_to(&dir, &unused, &[]), 1, "a node is running on this directory");
    let checkpoint =
        || records(&dir, "checkpointend").last().and_then(|end| end["index"].as_u64()).unwrap_or(0);
    let before = checkpoint();
    wait_for("rows for all messages", || {
        nodes.route("test.example", customer.address());
        checkpoint() > before + 1
    });
    (1..=3).for_each(|id| nodes.kill(id));
    expect(export_to(&dir, &dir.join("out"), &[]), 1, "inside the data directory");
    expect(export_to(nodes.dir(), &unused, &[]), 1, "holds no readable log");
    assert!(!unused.exists());

    let intact = snapshot(&dir);
    let of = |kind| records(&dir, kind);
    let entries = of("entry");
    let above =
        |bytes| vec![entries.iter().find(|e| e["body_bytes"].as_u64() > Some(bytes)).unwrap().clone()];
    let first = above(0);
    let piece = above(100_000);
    let ends = of("checkpointend");
    let cases = [
        ("superblock", vec![], 0, None),
        ("rows", of("row"), HEADER, None),
        ("tables", of("table"), HEADER, None),
        ("checkpoints", ends.clone(), HEADER, None),
        ("batches", of("mark"), HEADER, None),
        ("entry", first.clone(), HEADER, Some(0)),
        ("entry-and-rows", [first.clone(), of("row")].concat(), HEADER, Some(0)),
        ("piece-and-checkpoints", [piece.clone(), ends].concat(), HEADER, Some(1)),
        ("piece", piece, BODY, Some(1)),
        ("body", first, BODY, Some(0)),
    ];
    for (case, records, offset, lost) in cases {
        println!("== {case}");
        intact.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        match case {
            "superblock" => fs::write(dir.join(case), "").unwrap(),
            _ => damage(&dir, &records, offset),
        }
        let folder = nodes.dir().join(case);
        let before = snapshot(&dir);
        let said = expect(export_to(&dir, &folder, &[]), 1, "all whole messages were exported");
        let marker = fs::read_to_string(folder.join("INCOMPLETE-node-1")).unwrap();
        let saved = verified(exported(&folder));
        for (n, (name, id)) in all.iter().zip(&ids).enumerate() {
            let is_lost = [!names(&saved).contains(name), said.contains(id), marker.contains(id)];
            assert_eq!(is_lost, [lost == Some(n); 3], "{case}: {name}");
        }
        if case == "rows" {
            expect(recover(&nodes, 1, &["--yes"]), 1, "cannot go on alone");
        }
        assert!(snapshot(&dir) == before, "{case}");
    }

    // A damaged body costs a recovery only that message.
    expect(recover(&nodes, 1, &["--yes"]), 0, &format!("damaged: {}", ids[0]));
    customer.set_down(false);
    nodes.start(1);
    nodes.wait_drained();
    assert_eq!(names(&verified(customer.taken())), ["large", "last"]);
    wait_for("erasure", || !files_contain(&dir, b"canary-"));
}

/// With its followers gone, the leader appends the message and, within its long lease, a withdrawal.
#[test]
fn p1_the_uncommitted_tail_of_an_encrypted_log_is_rescued() {
    let customer = Customer::start();
    let mut nodes = Nodes::prepare(|_, text| {
        text.replace("accept_timeout = \"5s\"", "accept_timeout = \"1s\"")
            .replace("[cluster]", "[cluster]\nelection_min = \"3s\"\nelection_max = \"4s\"")
            .replace("[storage]", "[storage]\nkey_file = \"ab.key\"")
    });
    let [key, wrong] = ["ab", "cd"].map(|digits| {
        let path = nodes.dir().join(format!("{digits}.key"));
        secret(&path, &digits.repeat(32));
        path.display().to_string()
    });
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("test.example", customer.address());
    let leader = nodes.wait_leader();
    let mut client = Client::connect(leader, &nodes.smtp(leader)).unwrap();
    let open = client.open("tail", &["r"], &content("tail")).unwrap();
    (1..=3).filter(|id| *id != leader).for_each(|id| nodes.kill(id));
    assert_ne!(client.finish(open).outcome, Outcome::Ok);
    wait_for("the message on disk", || {
        let dump = holdfast(&["store", "dump", nodes.data(leader).to_str().unwrap(), "--key-file", &key]);
        String::from_utf8_lossy(&dump.stdout).contains(" whole")
    });
    nodes.kill(leader);

    let dir = nodes.data(leader);
    let folder = nodes.dir().join("export");
    // On another machine, the key is not where the node has noted it.
    std::fs::remove_file(dir.join("key-path")).unwrap();
    for (flags, why) in [
        (&[][..], "name its file with --key-file"),
        (&["--key-file", &wrong], "which --key-file lacks"),
        (&["--key-file", "absent.key"], "absent.key"),
    ] {
        assert_eq!(expect(export_to(&dir, &folder, flags), 1, why).lines().count(), 1);
        assert!(!folder.exists());
    }
    expect(export_to(&dir, &folder, &["--key-file", &key]), 0, "Not known to be committed: 1 ");
    assert_eq!(names(&verified(exported(&folder))), ["tail"]);
    expect(recover(&nodes, leader, &["--yes"]), 0, "Keeps 1 message.");
    nodes.start(leader);
    nodes.wait_drained();
    assert_eq!(names(&verified(customer.taken())), ["tail"]);
}

#[test]
fn p7_directories_of_earlier_versions_are_exported_with_their_options() {
    if !kept::can_be_opened() {
        return;
    }
    for (feature, messages) in [("feature-2", kept::MESSAGES + 1), ("feature-8", kept::MESSAGES + 3)] {
        let scratch = tempfile::tempdir().unwrap();
        let relay = Customer::start();
        let dir = unpack(feature, scratch.path());
        let folder = scratch.path().join("export");
        let journal = scratch.path().join("journal");
        relay.set_offers(&["DSN", "SMTPUTF8"]);
        let flags = ["--send-to", relay.address(), "--journal", journal.to_str().unwrap()];
        expect(export_to(&dir, &folder, &flags), 0, &format!("Exported {messages} whole messages"));
        for copies in [exported(&folder), relay.taken()] {
            for (name, octets) in (0..=kept::MESSAGES).map(kept::octets) {
                assert!(copies.iter().any(|copy| copy.octets.ends_with(&octets)), "{feature}: {name}");
            }
        }
        assert_eq!(files(&folder).len(), 2 * messages);
        for path in files(&folder).iter().chain([&folder, &journal]) {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        }
        if feature == "feature-8" {
            let commands = relay.commands().join("\n");
            for option in kept::MAIL_OPTIONS.split(' ').chain(kept::RCPT_OPTIONS.split(' ')) {
                assert!(commands.contains(option), "{option}: {commands}");
            }
            for value in
                ["\"smtputf8\": true", "\"HDRS\"", "\"kept+2B1\"", "\"SUCCESS,DELAY\"", "old@dsn.example"]
            {
                assert!(files_contain(&folder, value.as_bytes()), "{value}");
            }
        }
    }
}

#[test]
fn a_full_target_disk_holds_only_whole_messages() {
    if !kept::can_be_opened() {
        return;
    }
    let Some(disk) = SmallDisk::new(16) else { return };
    let scratch = tempfile::tempdir().unwrap();
    let dir = unpack("feature-2", scratch.path());
    let folder = disk.path().join("export");
    // Leaves room for the small messages before the large one.
    let room = disk.path().join("room");
    fs::write(&room, vec![1; 200_000]).unwrap();
    let filler = disk.fill();
    fs::remove_file(room).unwrap();
    expect(export_to(&dir, &folder, &[]), 1, "No space left on device");
    let whole: BTreeSet<_> = exported(&folder).into_iter().map(|copy| copy.name).collect();
    assert!(!whole.is_empty() && folder.join("INCOMPLETE-node-1").exists());
    assert_eq!(files(&folder).len(), 2 * whole.len() + 1);
    fs::remove_file(filler).unwrap();
    expect(export_to(&dir, &folder, &[]), 0, "Exported 13 whole messages");
    assert_eq!(files(&folder).len(), 2 * 13);
}

#[test]
fn p4_repeated_exports_give_a_relay_each_copy_once() {
    let relay = Customer::start();
    let away = Customer::start();
    away.set_down(true);
    let mut nodes = start(&away);
    let many: Vec<String> = (0..130).map(|n| format!("r{n}")).collect();
    send(&nodes, 1, "many", &many.iter().map(String::as_str).collect::<Vec<_>>());
    send(&nodes, 1, "dropped", &["drop"]);
    send(&nodes, 1, "large", &["late"]);
    send(&nodes, 1, "mixed", &["r", "defer", "bounce"]);
    (1..=3).for_each(|id| wait_stored(&nodes, id, "mixed"));
    (1..=3).for_each(|id| nodes.kill(id));
    let export = |id, address: &str| {
        let mut command = Command::new(binary());
        command.args(["store", "export", "--send-to", address]).arg(nodes.data(id));
        command.env("XDG_STATE_HOME", nodes.dir().join("state")).output().unwrap()
    };
    expect(export(1, &format!("127.0.0.1:{}", free_port())), 1, "Connection refused");
    // The directories of one cluster share the default journal.
    for (id, counts) in [
        (1, "131 taken by the relay, 0 taken earlier, 4 not"),
        (1, "2 taken by the relay, 131 taken earlier, 2 not"),
        (2, "1 taken by the relay, 133 taken earlier, 1 not"),
        (3, "0 taken by the relay, 134 taken earlier, 1 not"),
    ] {
        assert!(expect(export(id, relay.address()), 1, counts).contains("<bounce@test.example>: 550"));
    }
    assert_eq!((verified(relay.taken()).len(), relay.count()), (134, 134));
}

/// Nodes 2 and 3 serve as the relay, so their queue shows what arrived.
#[test]
fn requiretls_mail_is_exported_only_to_a_verified_relay() {
    let away = Customer::start();
    let plain = Customer::start();
    away.set_down(true);
    let mut nodes = start(&away);
    let mut client = Client::connect_encrypted(1, &nodes.smtp(1)).unwrap();
    for line in
        ["MAIL FROM:<a@client.example> REQUIRETLS", "RCPT TO:<r@test.example>", "DATA", "\r\nsecret\r\n."]
    {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400, "{line}");
    }
    wait_for("the message on disk", || files_contain(&nodes.data(1), b"\r\nsecret\r\n"));
    nodes.kill(1);
    let relay = nodes.smtp(nodes.wait_leader());
    let [journal, ca] = ["journal", "pki/ca.crt"].map(|name| nodes.dir().join(name).display().to_string());
    let folder = nodes.dir().join("export");
    for (flags, status, part) in [
        (&[plain.address()][..], 1, "use --tls verify"),
        (&[&relay], 1, "use --tls verify"),
        (&[&relay, "--tls", "verify"], 1, "TLS handshake"),
        (&[&relay, "--tls", "verify", "--ca", &ca], 0, "1 taken by the relay"),
    ] {
        let flags = [&["--journal", &journal, "--send-to"], flags].concat();
        expect(export_to(&nodes.data(1), &folder, &flags), status, part);
    }
    assert_eq!(plain.count(), 0);
    // Both remaining nodes had to store it.
    nodes.kill(2);
    expect(export_to(&nodes.data(2), &folder, &[]), 0, "Exported 2 whole messages");
    assert!(files(&folder).iter().all(|path| json_file(&path.with_extension("json"))["requiretls"] == true));
}
