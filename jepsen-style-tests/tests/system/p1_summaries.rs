//! P1, P9: nodes that start from summaries lose no mail, even if a summarized segment is damaged.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, wait_for};
use memchr::memmem;

fn files(nodes: &Nodes, id: u64, prefix: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(nodes.data(id)).unwrap().flatten();
    all.filter(|file| file.file_name().to_string_lossy().starts_with(prefix))
        .map(|file| file.path())
        .collect()
}

fn damage(nodes: &Nodes, id: u64, name: &str) {
    let needle = format!("canary-{name}-line-000500");
    let place = |path: PathBuf| Some((memmem::find(&std::fs::read(&path).ok()?, needle.as_bytes())?, path));
    let (offset, path) = files(nodes, id, "segment-").into_iter().find_map(place).unwrap();
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"rot", offset as u64).unwrap();
}

#[test]
fn p1_p9_mail_survives_a_start_from_summaries_with_hidden_damage() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_with(|_, text| {
        text.replace("[storage]\n", "[storage]\nfull_read_max = \"8MiB\"\nkeep_entries = 100\n")
    });
    nodes.route("test.example", "127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let mut send = |name: String| client.transact(&name, &["r"], &message(&name, 200_000));
    let history = Vec::from_iter((0..280).map(|n| send(format!("waits{n:03}"))));
    assert!(history.iter().all(|sent| sent.outcome == Outcome::Ok));
    wait_for("summaries", || (1..=3).all(|id| files(&nodes, id, "summary-").len() >= 2));

    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| damage(&nodes, id, &format!("waits00{id}")));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    for id in 1..=3 {
        assert!(nodes.stderr(id).contains("the log was opened from summaries"), "{}", nodes.stderr(id));
    }
    assert_eq!(nodes.queued(), Some(280));

    nodes.route("test.example", customer.address());
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
    wait_for("erasure", || (1..=3).all(|id| !files_contain(&nodes.data(id), b"canary-waits")));
}
