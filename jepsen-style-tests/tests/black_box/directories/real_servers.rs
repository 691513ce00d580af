//! Samba's Active Directory and OpenLDAP, at the sizes that customers have.

use std::time::Instant;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::ldap_servers::{BASE, LdapServer};
use jepsen_style_tests::peers::odd_directory::PASSWORD;
use serde_json::json;

use super::{fails, list, reply, start, sync};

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
