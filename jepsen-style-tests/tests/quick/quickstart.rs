//! Runs the commands of the quickstart page in bash, on free ports.

use std::fs;

use jepsen_style_tests::tools::{free_port, programs};

use crate::examples::{Step, blocks, read_page, run_in_bash, steps, with_ports};

/// Ports of the page: SMTP, peers, admin, the sink and the panel.
const PORTS: [u16; 13] = [2501, 2502, 2503, 2511, 2512, 2513, 2521, 2522, 2523, 2526, 8441, 8442, 8443];

/// Output that the page must show, and that each command shown with it must print.
const ESSENTIAL: [&str; 13] = [
    "wrote 3 configuration files to cluster",
    "node role         healthy  power  network",
    "was: no route",
    "now: example.org  to 127.0.0.1:",
    "250 2.0.0 Ok: queued as ",
    "durable, nodes=",
    "unreachable  NO",
    "queue: 1 messages",
    "from <app@example.org>",
    "<inbox@example.org>",
    "Hold fast.",
    "no copy left",
    "queue: 0 messages",
];

/// Extends `holdfast init`, so that its files get the free ports.
fn on_free_ports(command: &str, ports: &[(u16, u16)]) -> String {
    let mut command = command.to_string();
    if command.starts_with("holdfast init") {
        for (shown, free) in ports {
            command += &format!("\nsed -i 's/:{shown}\"/:{free}\"/' cluster/*.toml");
        }
    }
    command
}

#[test]
fn the_quickstart_works_as_written() {
    if programs(&["bash", "swaks", "python3"]).is_none() {
        return;
    }
    let ports = PORTS.map(|port| (port, free_port()));
    let page = with_ports(&read_page("quickstart.md"), &ports);
    let steps = steps(&page);
    for text in ESSENTIAL {
        assert!(steps.iter().any(|step| step.shown.contains(text)), "the page lacks `{text}`");
    }
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("sink.py"), blocks(&page, "python").concat()).unwrap();

    let commands = Vec::from_iter(steps.iter().map(|step| on_free_ports(&step.command, &ports)));
    let outputs = run_in_bash(dir.path(), "", &commands).unwrap_or_else(|failure| {
        let logs = [1, 2, 3].map(|id| fs::read_to_string(dir.path().join(format!("node-{id}.log"))));
        panic!("{failure}\n{}", logs.map(Result::unwrap_or_default).join("\n"))
    });
    // The first leader and the number of retries vary, so the output is not compared line by line.
    for (Step { command, shown }, printed) in steps.iter().zip(outputs) {
        for text in ESSENTIAL.iter().filter(|text| shown.contains(**text)) {
            assert!(printed.contains(text), "`{command}` did not print `{text}`:\n{printed}");
        }
    }
}
