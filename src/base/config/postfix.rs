//! Pure. The names in Postfix's `main.cf`, each with the way to do the same in Holdfast.

/// Groups of names, and their counterpart. The manual's page "Coming from Postfix" has each name.
pub(super) const COUNTERPARTS: &[(&[&str], &str)] = &[
    (&["mynetworks", "mynetworks_style"], "in [smtp], set relay_networks = [\"10.20.0.0/24\"]"),
    (&["myhostname", "smtpd_banner"], "in [smtp], set hostname = \"mx1.example.org\""),
    (&["mydomain"], "delete the line; each domain that you relay for gets a route"),
    (
        &["smtpd_helo_required", "smtpd_helo_restrictions", "smtpd_sender_restrictions"],
        "delete the line; against spam, set block_lists in [smtp], or use the filter",
    ),
    (&["inet_interfaces"], "in [smtp], set listen = [\"0.0.0.0:25\"]"),
    (&["inet_protocols", "smtp_address_preference"], "in [delivery], set address_family = \"ipv4\""),
    (&["message_size_limit"], "in [smtp], set max_message_bytes = \"50MiB\""),
    (&["maximal_queue_lifetime"], "in [queue], set lifetime = \"15d\""),
    (&["bounce_queue_lifetime"], "in [queue], set notice_lifetime = \"2d\""),
    (&["delay_warning_time"], "in [smtp], set submission = true, and in [queue], delay_notice = \"4h\""),
    (&["minimal_backoff_time", "queue_run_delay"], "in [delivery], set retry_min = \"1m\""),
    (&["maximal_backoff_time"], "in [delivery], set retry_max = \"1h\""),
    (&["smtp_helo_name"], "in [delivery], set helo = \"mx1.example.org\""),
    (&["smtp_bind_address"], "in [delivery], set bind = [\"192.0.2.11\"]"),
    (&["smtpd_tls_cert_file", "smtpd_tls_chain_files"], "in [smtp], set tls_cert = \"fullchain.pem\""),
    (&["smtpd_tls_key_file"], "in [smtp], set tls_key = \"privkey.pem\""),
    (
        &["smtpd_tls_security_level", "smtpd_use_tls"],
        "STARTTLS is on; to demand it, give a [[smtp.listener]] tls = \"require\"",
    ),
    (
        &["smtp_tls_security_level", "smtp_tls_policy_maps", "smtp_use_tls"],
        "run `holdfast route set DOMAIN --tls verify`",
    ),
    (&["smtp_tls_CAfile"], "in [delivery], set ca = \"ca.pem\""),
    (
        &["smtpd_sasl_auth_enable"],
        "give a [[smtp.listener]] users = \"users\", a file of lines from `holdfast password NAME`",
    ),
    (
        &["smtp_sasl_password_maps", "smtp_sasl_auth_enable"],
        "in [delivery], set credentials = \"credentials\", a file of lines HOST:PORT NAME:PASSWORD",
    ),
    (&["relayhost", "smtp_fallback_relay"], "run `holdfast route set '*' --to HOST:PORT`"),
    (
        &["relay_domains", "transport_maps"],
        "run `holdfast route set DOMAIN --to HOST` for each domain to which anybody may send",
    ),
    (&["soft_bounce"], "leave it out, because routes keep rejected mail by default"),
    (&["relay_recipient_maps"], "run `holdfast mailbox load DOMAIN FILE`"),
    (&["recipient_delimiter"], "run `holdfast route set DOMAIN --subaddress-delimiter +`"),
    (&["default_destination_rate_delay"], "run `holdfast route set DOMAIN --max-rate 10/s`"),
    (&["default_destination_concurrency_limit"], "in [delivery], set max_connections_per_destination = 20"),
    (&["smtpd_client_connection_count_limit"], "in [smtp], set max_sessions_per_client = 200"),
    (&["smtpd_client_connection_rate_limit"], "in [smtp], set connections_per_minute = 600"),
    (&["postscreen_dnsbl_sites"], "in [smtp], set block_lists = [\"zen.spamhaus.org\"]"),
    (
        &["smtpd_relay_restrictions", "smtpd_recipient_restrictions", "smtpd_client_restrictions"],
        "strangers reach only routed domains; for reject_rbl_client, set block_lists in [smtp]",
    ),
    (
        &["smtpd_milters", "non_smtpd_milters", "content_filter"],
        "there are no milters; sign with `holdfast dkim import`, and scan with [filter]",
    ),
    (
        &[
            "mydestination",
            "alias_maps",
            "virtual_alias_maps",
            "myorigin",
            "header_checks",
            "smtp_generic_maps",
            "sender_canonical_maps",
        ],
        "Holdfast only relays, and rewrites nothing; keep that on a Postfix in front of it or behind it",
    ),
];

/// Returns the way to do what the Postfix parameter `name` does.
pub(super) fn counterpart(name: &str) -> Option<&'static str> {
    COUNTERPARTS.iter().find(|(names, _)| names.contains(&name)).map(|(_, ours)| *ours)
}

#[test]
fn the_manual_maps_each_name() {
    let page = include_str!("../../../docs/from-postfix.md");
    for name in COUNTERPARTS.iter().flat_map(|(names, _)| *names) {
        assert!(page.contains(&format!("`{name}`")), "from-postfix.md lacks {name}");
    }
}
