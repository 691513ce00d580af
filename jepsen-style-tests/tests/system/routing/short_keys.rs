//! Zones with RSA keys of 512 bits, signed by ldns and served by Knot.

use std::path::Path;
use std::process::Command;

use jepsen_style_tests::peers::knot::SignedZone;
use jepsen_style_tests::tools::program;

use super::*;

/// Signs a zone with new keys of these sizes: the KSK, the ZSK, and any that are only published.
fn signed(dir: &Path, name: &str, bits: &[u32], more: &str) -> Option<SignedZone> {
    let keygen = program("ldns-keygen")?;
    let signzone = program("ldns-signzone")?;
    let read = |file: String| std::fs::read_to_string(dir.join(file)).unwrap();
    let keys = Vec::from_iter(bits.iter().enumerate().map(|(n, bits)| {
        let mut command = Command::new(&keygen);
        command
            .current_dir(dir)
            .args(["-a", "RSASHA256", "-b", &bits.to_string()])
            .args((n == 0).then_some("-k"));
        String::from_utf8(command.arg(name).output().unwrap().stdout).unwrap().trim().to_owned()
    }));
    let spare: String = keys[2..].iter().map(|key| read(format!("{key}.key"))).collect();
    let text = format!(
        "$ORIGIN {name}.\n$TTL 60\n@ SOA ns.test. admin 1 3600 600 86400 60\n@ NS ns.test.\n\
         @ MX 10 mx\nmx A 127.0.0.2\n{spare}{more}"
    );
    std::fs::write(dir.join(name), text).unwrap();
    assert!(Command::new(signzone).current_dir(dir).arg(name).args(&keys[..2]).status().unwrap().success());
    let delegation = format!("{name}. NS ns.test.\n{}", read(format!("{}.ds", keys[0])));
    Some(SignedZone { name: name.into(), text: read(format!("{name}.signed")), delegation })
}

fn zones(dir: &Path) -> Option<Vec<SignedZone>> {
    let mut child = signed(dir, "child.zsk.test", &[1024, 1024], "")?;
    let more =
        std::mem::take(&mut child.delegation) + "lure CNAME mx.forged.test.\nalias CNAME mx.signed.test.\n";
    let edited = |zone: SignedZone, edit: &dyn Fn(&str) -> String| SignedZone {
        text: zone.text.split_inclusive('\n').map(edit).collect(),
        ..zone
    };
    let forged = |line: &str| line.replace("\t10 mx", "\t11 mx");
    let stripped = |line: &str| match line.contains("RRSIG\tMX") || line.contains("RRSIG\tSOA") {
        true => String::new(),
        false => line.into(),
    };
    let rekeyed = |line: &str| line.replace("DNSKEY\t256 ", "DNSKEY\t384 ");
    Some(vec![
        child,
        signed(dir, "zsk.test", &[1024, 512], &more)?,
        signed(dir, "ksk.test", &[768, 1024], "")?,
        signed(dir, "rolling.test", &[1024, 512, 1024], "")?,
        edited(signed(dir, "changed.test", &[1024, 1024, 512], "")?, &forged),
        edited(signed(dir, "stripped.test", &[1024, 1024, 512], "")?, &stripped),
        edited(signed(dir, "rekeyed.test", &[1024, 512], "")?, &rekeyed),
    ])
}

#[test]
fn a_zone_with_unusable_keys_gets_mail_and_a_forged_one_does_not() {
    if !network::is_own() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let Some(zones) = zones(dir.path()) else { return };
    let Some(knot) = Knot::start_with_zones("mx A 127.0.0.2\nto-short CNAME zsk.test.\n", &zones) else {
        return;
    };
    let _host = Customer::start_at("127.0.0.2:25");
    let server = knot.address();
    let anchor = knot.anchor().display().to_string();
    let dns =
        format!("\n[dns]\nservers = [\"{server}\"]\ntrust_anchor = \"{anchor}\"\ndnssec = \"always\"\n");
    let nodes = Nodes::start_with(|_, text| text + &dns);
    nodes.set_route(".test", &["--mx"]);
    nodes.set_route("mx.zsk.test", &["--mx", "--tls", "dane"]);
    let fates = [
        ("zsk", "status=sent"),
        ("ksk", "status=sent"),
        ("rolling", "status=sent"),
        ("child.zsk", "status=sent"),
        ("alias.zsk", "status=sent"),
        ("to-short.signed", "status=sent"),
        ("absent.zsk", "5.1.2 domain"),
        ("mx.zsk", "not secured by DNSSEC"),
        ("lure.zsk", "DNSSEC validation failed"),
        ("changed", "DNSSEC validation failed"),
        ("stripped", "DNSSEC validation failed"),
        ("rekeyed", "DNSSEC validation failed"),
    ];
    fates.iter().for_each(|(domain, _)| send_to(&nodes, &format!("r@{domain}.test")));
    for (domain, fate) in fates {
        wait_logged(&nodes, &format!("r@{domain}.test"), fate);
    }
}
