//! Microsoft 365: read by Graph from a mock, or pushed by the script in a real PowerShell; and its connector.

use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::peers::graph::{CLIENT, CLOUDS, Graph, Incident, TENANT};
use jepsen_style_tests::peers::tls_server::Certificate;
use jepsen_style_tests::tools::unpacked;
use serde_json::{Value, json};

use super::{acme, fails, list, reply, sync};
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn graph_is_read_in_each_cloud_through_throttling_expired_tokens_and_a_new_certificate() {
    if !network::is_own() {
        return;
    }
    let graph = Graph::start();
    let panel = Panel::start_with(&|_, text| graph.certificate.trusted_in(&text));
    CLOUDS.iter().flat_map(|cloud| &cloud[1..]).for_each(|host| panel.dns.set(host, "A", &["127.0.0.1"]));
    let acme = acme(&panel);
    let api = panel.api();
    let user = |n| json!({ "mail": format!("p{n}@acme.example"), "proxyAddresses": [format!("smtp:a{n}@acme.example"), "X500:/o=acme"] });
    graph.tenant().users =
        (0..2100).map(user).chain([json!({ "mail": null, "proxyAddresses": [] })]).collect();
    let path =
        panel.directory(&acme, json!({ "kind": "microsoft_365", "tenant": TENANT, "client_id": CLIENT }));
    let upload =
        || graph.tenant().certificate = panel.superuser().browser.open(&format!("{path}/certificate")).body;
    fails(&panel, &acme, &path, "AADSTS700027");
    upload();
    fails(&panel, &acme, &path, "GroupMember.Read.All");
    graph.tenant().groups = Some(vec![json!({ "mail": "ward@acme.example" })]);
    sync(&panel, &path, "", "preview");
    let answer = |status, wait_s| Incident::Answer((status, wait_s, json!({})));
    graph.tenant().incidents =
        [Incident::None, answer(429, 2), Incident::Expiry, Incident::None, answer(503, 0)].into();
    assert!(!sync(&panel, &path, "", "ok").to_string().contains("PRIVATE"));
    assert_eq!((list(&panel, &acme).0, graph.tenant().early_requests), (4201, 0));
    assert_eq!(["a2099", "ward", "eve"].map(|to| reply(&panel, to)), [250, 250, 550]);
    panel
        .superuser()
        .browser
        .open(&path)
        .assert_text("dynamic distribution groups")
        .assert_text("Mail contacts. If");

    let contacts = vec![
        json!({ "mail": "locum@far.example", "proxyAddresses": ["SMTP:locum@far.example", "smtp:on.call@acme.example"] }),
    ];
    graph.tenant().contacts = Some(contacts.clone());
    assert_eq!(sync(&panel, &path, "", "ok")["last_run"]["read"]["lacks_contacts"], false);
    assert_eq!(["on.call", "locum"].map(|to| reply(&panel, to)), [250, 550]);
    // A withdrawn permission must not read as "no contacts".
    graph.tenant().contacts = None;
    fails(&panel, &acme, &path, "may not read contacts");
    graph.tenant().contacts = Some(contacts);

    let elsewhere =
        json!({ "value": [], "@odata.nextLink": "https://graph.microsoft.com.far.example/v1.0/users" });
    for (incident, words) in [
        (Incident::Answer((200, 0, elsewhere)), "another host"),
        (answer(200, 0), "cannot read"),
        (answer(429, 900), "throttling"),
    ] {
        graph.tenant().incidents = [Incident::None, incident].into();
        fails(&panel, &acme, &path, words);
    }
    for cloud in [1, 2] {
        graph.tenant().cloud = cloud;
        fails(&panel, &acme, &path, "Check the cloud");
        api.patch(&path, json!({ "cloud": CLOUDS[cloud][0] })).assert_ok();
        sync(&panel, &path, "", "ok");
    }
    api.post(&format!("{path}/certificate"), Value::Null).assert_ok();
    assert_eq!(sync(&panel, &path, "", "ok")["microsoft_365"]["renewing"], true);
    upload();
    assert_eq!(sync(&panel, &path, "", "ok")["microsoft_365"]["renewing"], false);
}

#[test]
fn the_connector_names_only_a_host_whose_port_25_takes_outgoing_mail() {
    let panel = Panel::start_smarthost_with(&|id, text| {
        let host = if id == 1 { "m365.holdfast.test" } else { "" };
        text.replace("\n[panel]\n", &format!("\n[panel]\nmicrosoft_smarthost = \"{host}\"\n"))
            + "clouds = [\"microsoft\"]\n"
    });
    let acme = panel.customer("Acme", "acme.example");
    let id = panel.credential(&acme, json!({ "kind": "microsoft", "tenant": TENANT })).user;
    let page = |node| {
        panel.superuser().browser.on(node).open(&format!("{}/sending/credentials/{id}", acme.domain_path))
    };
    page(1).assert_text("-SmartHosts m365.holdfast.test ");
    assert!(!page(2).assert_text("we take no outgoing mail yet").body.contains("New-OutboundConnector"));
    assert_has(&said(&panel, "doctor"), &["DNS gives no address for m365.holdfast.test"]);
}

#[test]
fn powershell_pushes_the_recipients_of_exchange_and_no_partial_list() {
    let Some(pwsh) =
        unpacked("PowerShell", "HOLDFAST_PWSH", "powershell/bin/pwsh").filter(|_| network::is_own())
    else {
        return;
    };
    let certificate = Certificate::new(&["127.0.0.1"]);
    let [cert, key] = certificate.files();
    let panel = Panel::start_with(&|_, text| format!("{text}tls_cert = {cert:?}\ntls_key = {key:?}\n"));
    let acme = acme(&panel);
    let api_key = panel.key(&panel.administrator(&acme), &["mailboxes_change"]).key;
    std::fs::write(panel.nodes.dir().join("push.ps1"), panel.browser().open("/Push-Mailboxes.ps1").body)
        .unwrap();
    let push = |numbers: &str, then: &str, flags: &str| {
        let script = format!(
            "function Get-Recipient {{ [CmdletBinding()] param($ResultSize) {numbers} | ForEach-Object {{ \
             [pscustomobject]@{{ EmailAddresses = \"SMTP:p$_@acme.example\", \"smtp:jörg$_@ACME.example\", \"sip:s$_@acme.example\", \
             'smtp:x@far.example' }} }}; {then} }}; ./push.ps1 -Url https://{} -Domain acme.example {flags}",
            panel.endpoint.address(1)
        );
        let mut command = Command::new(&pwsh);
        command
            .args(["-NoProfile", "-Command", &script])
            .current_dir(panel.nodes.dir())
            .env("HOME", panel.nodes.dir());
        command.env("DOTNET_ROOT", pwsh.with_file_name("../lib/dotnet")).env("SSL_CERT_FILE", &cert);
        let output = command
            .envs([
                ("HOLDFAST_API_KEY", &*api_key),
                ("POWERSHELL_TELEMETRY_OPTOUT", "1"),
                ("NO_PROXY", "127.0.0.1"),
            ])
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    };
    for ((numbers, then, flags), succeeds, words, total) in [
        (("1..10", "", "-DryRun"), true, "dry run", 0),
        (("1..10", "", "-AlwaysAccepted fax@acme.example"), true, "21 added, 0 removed", 21),
        (("1..9", "Write-Error 'throttled'", ""), false, "throttled", 21),
        (("@()", "", "-Force"), false, "has no address", 21),
        (("1", "", ""), false, "fifth", 21),
        (("1", "", "-Force"), true, "19 removed", 2),
    ] {
        let (has_succeeded, text) = push(numbers, then, flags);
        println!("{text}");
        assert_has(&text, &[words]);
        assert_eq!((has_succeeded, list(&panel, &acme).0), (succeeds, total));
    }
    panel.api().get(&format!("{}/mailboxes", acme.domain_path)).assert_text("jörg1@acme.example");
}
