//! The same search through real ClickHouse, and the same archives through real S3.

use std::time::Instant;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::filter::{STRANGER, without_rate_limit};
use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::peers::log_servers::LogServer;
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::Value;

use super::{deliveries, drop_journals, number_in, relay, search, start};
use crate::authentication::said;
use crate::filter::assert_has;
use crate::panel::notices::{restart_with_clocks, set_clocks};

const SETTINGS: &str = "archive = \"s3:logs/holdfast\"\n[clickhouse]\nurl = \"http://127.0.0.1:8123\"\npassword_file = \"password\"";

fn all_pages(panel: &Panel, tenant: &Tenant, query: &str) -> Vec<Value> {
    let mut items = Vec::new();
    let mut after = Some(String::new());
    while let Some(page) = after.map(|it| search(panel, tenant, &format!("limit=400&{query}{it}"))) {
        items.extend(page["items"].as_array().unwrap().clone());
        after = page["next"].as_str().map(|it| format!("&after={it}"));
    }
    items
}

/// Adds made-up messages of 50 customers, one of them `tenant`, and prints the times of searches among them.
fn time_searches(panel: &Panel, index: &LogServer, tenant: &Tenant, count: usize) {
    let head = format!(
        "SELECT toUInt32(today()) - 1 - intDiv(number * 20, {count}) AS day, 'vault', if(number % 50 = 0, '{}', toString(number % 50)), hex(number)",
        tenant.id
    );
    for (table, rest) in [
        (
            "names",
            "day * 86400000 + number, concat(hex(number), ' u', toString(rand()), '@acme.example s', toString(number), '@far.example <', hex(rand64()), '@far.example>')",
        ),
        ("lines", "'', '{}'"),
    ] {
        assert_eq!(
            index.sql(&format!("INSERT INTO holdfast.{table} {head}, {rest} FROM numbers({count})")),
            ""
        );
    }
    for query in ["", "q=joann@acme.example", "q=m77@", "q=absent@acme.example"] {
        let began = Instant::now();
        let found = search(panel, tenant, query)["items"].as_array().unwrap().len();
        println!("among {count}: {query:?} finds {found} in {:.2?}", began.elapsed());
    }
}

/// A key that cannot write shows before anything is due. The store then goes on with one that can.
fn start_with_keys_for_one_bucket(panel: &Panel, store: &mut LogStore) {
    let key = |name: &str| ("RCLONE_CONFIG_S3_ACCESS_KEY_ID".to_string(), name.to_string());
    store.env.push(key("reader"));
    store.start();
    store.wait_status(&panel.nodes, "writing to the archive");
    assert_has(&said(panel, "logs status"), &["vault: FAILING", "AccessDenied"]);
    store.env.push(key("writer"));
    store.start();
    store.wait_working(&panel.nodes);
}

#[test]
fn clickhouse_and_s3_give_the_same_search_and_archives_and_may_be_away() {
    if !network::is_own() {
        return;
    }
    let Some(((mut index, (mut s3, env)), library)) =
        LogServer::clickhouse().zip(LogServer::s3()).zip(faketime())
    else {
        return;
    };
    let (mut panel, acme, bolt) = start(&|_, text| without_rate_limit(&text));
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], SETTINGS) else { return };
    let rclone = String::from_iter(env.iter().map(|it| format!("{}={} ", it.0, it.1))) + "rclone";
    store.shell(&format!("echo secret >password; {rclone} mkdir s3:logs"));
    store.env = env;
    store.with_clock(&library);
    restart_with_clocks(&mut panel, library);
    panel.nodes.stop_keeping("acme.example");
    panel.server.set_refusal("RCPT TO:<joann", Some("550 5.1.1 it's \"gone\" \\ $"));
    let id = relay(&panel, &["joann@acme.example", "ann@acme.example", "bob@bolt.example"]);
    panel.stranger(2).send_as(STRANGER, "o'x$@acme.example").unwrap_err();
    for batch in 0..18 {
        let mut client = Client::connect(1, &panel.nodes.smtp(1 + batch % 3)).unwrap();
        (batch * 50..batch * 50 + 50).map(|n| format!("m{n}")).for_each(|name| {
            let open = client.open_from(&name, &name, &["ann@acme.example"], &message(&name, 300)).unwrap();
            assert!(client.finish(open).id.is_some())
        });
    }
    panel.nodes.wait_drained();
    let queries = [
        "q=",
        "q=JOANN@acme.example",
        "q=m77",
        "q=o'x$",
        &format!("q={id}"),
        "outcome=bounced",
        "outcome=refused",
        "q=bob@bolt.example",
    ];
    let results = |panel: &Panel| queries.map(|it| all_pages(panel, &acme, it));
    let of_journals = results(&panel);
    assert_eq!(of_journals.each_ref().map(Vec::len), [903, 1, 11, 1, 2, 1, 1, 0]);

    start_with_keys_for_one_bucket(&panel, &mut store);
    let rows = store.export(&panel.nodes, &acme.id);
    assert_eq!(deliveries(&rows).len(), 901);
    let of_mail = rows.iter().filter(|it| it["layout"].is_string()).count().to_string();
    let wait_loaded = |index: &LogServer| {
        wait_for("the index", || {
            index.sql(&format!("SELECT uniqExact(place) FROM holdfast.lines WHERE customer = '{}'", acme.id))
                == of_mail
        });
    };
    wait_loaded(&index);
    index.sql("DROP DATABASE holdfast");
    wait_loaded(&index);
    println!(
        "bytes in ClickHouse: {}",
        index.sql(
            "SELECT sum(data_compressed_bytes) FROM system.parts WHERE active AND database = 'holdfast'"
        )
    );
    drop_journals(&mut panel);
    store.wait_working(&panel.nodes);
    store.shell(&format!("mv store/clear/{} hidden", acme.id));
    assert!(results(&panel) == of_journals, "ClickHouse alone");
    store.shell(&format!("mkdir -p store/clear/{0}; cp -a hidden/* store/clear/{0}", acme.id));
    time_searches(&panel, &index, &acme, number_in("HOLDFAST_MESSAGES", 1000));

    index.kill();
    s3.kill();
    assert!(results(&panel) == of_journals, "the files alone");
    store.wait_status(&panel.nodes, "ClickHouse does not answer");
    assert!(!store.export_command(&panel.nodes, &bolt.id).status().unwrap().success());
    index.start();
    s3.start();
    panel.api().delete(&bolt.domain_path).assert_ok();
    said(&panel, &format!("logs retention {} --leave", bolt.id));
    wait_for("S3", || store.export_command(&panel.nodes, &bolt.id).status().unwrap().success());
    assert_eq!(deliveries(&store.export(&panel.nodes, &bolt.id)), [&*id]);

    // On the 30th day ClickHouse still has the customer's last rows.
    for (hours, gone) in [(30 * 24, &bolt), (32 * 24, &acme)] {
        set_clocks(&panel, hours);
        store.set_clock(hours);
        wait_for("the destruction", || {
            said(&panel, &format!("logs destroy {}", bolt.id)).contains("are destroyed")
        });
        wait_for("an empty index", || {
            ["lines", "names"].iter().all(|it| {
                index
                    .sql(&format!("SELECT day FROM holdfast.{it} WHERE customer = '{}' LIMIT 1", gone.id))
                    .is_empty()
            })
        });
    }
    let files = store.shell(&format!("{rclone} lsf -R --files-only s3:logs/holdfast"));
    assert!(!files.contains(&bolt.id), "{files}");
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
    let file = files.lines().find(|it| it.starts_with(&acme.id)).unwrap();
    let key = format!("keys/vault/{}.age", acme.id);
    store.shell(&format!(
        "{rclone} copyto password s3:logs/holdfast/{file}; {rclone} deletefile s3:logs/holdfast/{key}"
    ));
    assert_has(&said(&panel, "logs verify"), &[&format!("{file} is damaged"), &format!("{key} is missing")]);
}
