//! Samba's Active Directory and OpenLDAP, at the sizes that customers have.

use std::time::Instant;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::ldap_servers::{ALIAS_ATTRIBUTES, BASE, LdapServer};
use jepsen_style_tests::peers::odd_directory::PASSWORD;
use serde_json::json;

use jepsen_style_tests::panel::filter::FEATURE_LEVEL;

use super::{fails, list, reply, start, sync};
use crate::filter::assert_has;

/// `HOLDFAST_PEOPLE` sets the size of the domain.
#[test]
fn samba_feeds_people_aliases_groups_and_shared_mailboxes() {
    let count: u64 = std::env::var("HOLDFAST_PEOPLE").map_or(1100, |it| it.parse().unwrap());
    let object = |name: &str, class: &str| {
        format!(
            "dn: cn={name},cn=Users,{BASE}\nobjectClass: {class}\nsAMAccountName: {name}\nmail: {name}@acme.example\n\
             proxyAddresses: SMTP:{name}@acme.example\nproxyAddresses: smtp:{name}.alias@acme.example\n\
             proxyAddresses: sip:{name}.phone@acme.example\n\n"
        )
    };
    let person = |n| object(&format!("p{n}"), "user\nuserAccountControl: 544");
    let others = [object("ward", "group"), object("shared", "user\nuserAccountControl: 514")];
    let started = network::is_own()
        .then(|| LdapServer::samba(&String::from_iter((0..count).map(person).chain(others))));
    let Some(server) = started.flatten() else { return };
    let (panel, acme) = start(&[]);
    let path = panel.synced_directory(&acme, server.settings("active_directory"));
    assert_eq!(list(&panel, &acme).0, 2 * (count + 2));
    let holder =
        |name: &str| panel.api().get(&format!("{}/mailboxes/{name}/holder", acme.domain_path)).json();
    assert_eq!(
        [&holder("p2.alias")["address"], &holder("ward")["managers"]],
        [&json!("p2@acme.example"), &json!([])]
    );
    server.change(&format!("{}dn: cn=p1,cn=Users,{BASE}\nchangetype: delete\n", object("new", "user")));
    println!("{}", sync(&panel, &path, "", "ok")["last_run"]);
    let replies = ["new", "p2.alias", "ward", "shared", "p1", "p2.phone"].map(|to| reply(&panel, to));
    assert_eq!(replies, [250, 250, 250, 250, 550, 550]);
    for (url, base) in [("ldap://relay.example", BASE), ("relay.example:3269", "")] {
        panel.api().patch(&path, json!({ "server": url, "base_dn": base, "password": PASSWORD })).assert_ok();
        assert_eq!(sync(&panel, &path, "dry_run=true", "ok")["lists"][0]["found"], 2 * (count + 2), "{url}");
    }
    panel.api().patch(&path, json!({ "password": "wrong" })).assert_ok();
    fails(&panel, &acme, &path, "refuses the account");
}

#[test]
fn a_run_names_each_address_that_joins_a_mailbox_in_its_preview_and_afterwards() {
    let ldif = format!(
        "dn: cn=ann,{BASE}\nobjectClass: person\nobjectClass: extensibleObject\nsn: p\n\
         mail: ann@acme.example\nmailAlias: lee\n\n"
    );
    let Some(server) = network::is_own().then(|| LdapServer::slapd(&ldif)).flatten() else { return };
    let (panel, acme) = start(&[]);
    panel.nodes.wait_level(FEATURE_LEVEL);
    panel.relay_mailboxes(&acme, &["ann", "lee"]);
    let path = panel.directory(&acme, server.settings("ldap"));
    let warning = "1 address joins another mailbox: lee@acme.example to ann@acme.example. That mailbox";
    for state in ["preview", "ok"] {
        let list = sync(&panel, &path, "", state)["lists"][0].to_string();
        assert_has(&list, &[warning, r#""regrouped":["lee@acme.example to"#]);
    }
    panel.api().get(&format!("{}/activity", acme.path)).assert_text(warning);
    assert!(sync(&panel, &path, "", "ok")["lists"][0]["warnings"].is_null());
}

#[test]
fn slapd_feeds_the_aliases_of_mail_suites_under_an_inner_certificate_name() {
    let person = |name: &str, addresses: String| {
        format!(
            "dn: cn={name},{BASE}\nobjectClass: person\nobjectClass: extensibleObject\nsn: p\n{addresses}\n\n"
        )
    };
    let ldif = ALIAS_ATTRIBUTES.map(|it| person(it, format!("{it}: {it}@acme.example"))).concat()
        + &person(
            "eva",
            "mail: eva@acme.example\nmailAlias: pharmacy\ndescription: note@acme.example".into(),
        );
    let Some(server) = network::is_own().then(|| LdapServer::slapd(&ldif)).flatten() else { return };
    let (panel, acme) = start(&[]);
    let path = panel.synced_directory(&acme, server.settings("ldap"));
    assert_eq!(ALIAS_ATTRIBUTES.map(|to| reply(&panel, to)), [250; 5]);
    assert_eq!(["eva", "pharmacy", "note"].map(|to| reply(&panel, to)), [250, 250, 550]);

    panel.dns.set("outer.example", "A", &["127.0.0.1"]);
    let change = |change| panel.api().patch(&path, change);
    change(json!({ "certificate_name": "relay.example:636/" })).assert_status(422);
    for url in ["ldaps://outer.example", "ldap://outer.example"] {
        for wrong in ["", "dc7.acme.internal"] {
            change(json!({ "server": url, "certificate_name": wrong, "password": PASSWORD })).assert_ok();
            fails(&panel, &acme, &path, "the name in the certificate");
        }
        change(json!({ "certificate_name": " Relay.Example. ", "password": PASSWORD })).assert_ok();
        assert_eq!(sync(&panel, &path, "", "ok")["ldap"]["certificate_name"], "relay.example");
    }
    change(json!({ "authority": "" })).assert_ok();
    fails(&panel, &acme, &path, "do not trust");
}

#[test]
fn slapd_feeds_100000_addresses_and_its_size_limit_changes_nothing() {
    let person =
        |n| format!("dn: cn=p{n},{BASE}\nobjectClass: inetOrgPerson\nsn: p\nmail: p{n}@acme.example\n\n");
    let Some(server) =
        network::is_own().then(|| LdapServer::slapd(&String::from_iter((0..100_000).map(person)))).flatten()
    else {
        return;
    };
    let (panel, acme) = start(&[]);
    let path = panel.directory(&acme, server.settings("ldap"));
    let lists = ["preview", "ok", "ok"].map(|state| {
        let began = Instant::now();
        sync(&panel, &path, "", state);
        println!("100,000 addresses, {state}: {:.1?}", began.elapsed());
        list(&panel, &acme)
    });
    assert!(lists[0].0 == 0 && lists[1].0 == 100_000 && lists[2] == lists[1], "{lists:?}");
    assert_eq!(["p99999", "p100000"].map(|to| reply(&panel, to)), [250, 550]);
    for (change, words) in [
        (
            json!({ "bind_dn": format!("cn=limited,{BASE}"), "server": "ldap://relay.example", "password": PASSWORD }),
            "after 2,500 entries",
        ),
        (json!({ "filter": "(sn=nobody)" }), "We found nobody"),
        (json!({ "base_dn": "dc=typo" }), "does not know the base DN"),
        (json!({ "server": "ldaps://relay.example:389" }), "did not encrypt"),
    ] {
        panel.api().patch(&path, change).assert_ok();
        fails(&panel, &acme, &path, words);
    }
    drop(server);
    fails(&panel, &acme, &path, "cannot reach");
}
