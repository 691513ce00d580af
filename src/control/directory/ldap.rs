//! Reads an LDAP server in pages (RFC 2696). Runs only in the child, because a reply may panic.
//!
//! Referrals are never followed.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::tls::certificate::{key_digest, parse_key_digest};
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_core::text::{hex, thousands};
use holdfast_relay::deliver::tls::client::CertificateCheck;
use holdfast_relay::deliver::tls::dane::DaneAnchors;
use holdfast_tenancy::directory::reading::Reading;
use holdfast_tenancy::directory::settings::Ldap;
use holdfast_tenancy::import::addressee::is_group_class;
use holdfast_tenancy::import::attributes::takes_bare_names;
use ldap3::controls::{Control, ControlType, PagedResults};
use ldap3::{LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, StdStream};

use super::order::{Order, quoted};

const PAGE_ENTRIES: i32 = 1000;
/// Time for the handshake, and for the bind.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The attribute that tells groups from people.
const CLASS: &str = "objectClass";
/// Longest silence during a search. Active Directory gives a page two minutes.
const SILENCE_MAX: Duration = Duration::from_secs(150);

pub(super) async fn read(order: &Order, server: &Ldap) -> Result<Reading, String> {
    let mut session = connect(order, server).await?;
    check(
        &session
            .with_timeout(LOGIN_TIMEOUT)
            .simple_bind(&server.bind_dn, &server.password)
            .await
            .map_err(broken)?,
        0,
    )?;
    let mut attributes = Vec::from_iter(server.attributes_to_read().iter().map(ToString::to_string));
    // Disabled accounts count, because shared mailboxes are such.
    let any = format!("(|{})", String::from_iter(attributes.iter().map(|name| format!("({name}=*)"))));
    attributes.push(CLASS.into());
    let filter = if server.filter.is_empty() { &any } else { &server.filter };
    let mut reading = Reading::default();
    let mut cookie = Vec::new();
    loop {
        let is_first = cookie.is_empty();
        session.with_controls(PagedResults { size: PAGE_ENTRIES, cookie }).with_timeout(SILENCE_MAX);
        let mut page = session
            .streaming_search(&server.base_dn, Scope::Subtree, filter, &attributes)
            .await
            .map_err(broken)?;
        while let Some(entry) = page.next().await.map_err(broken)? {
            // The root of a healthy domain returns references to its other partitions.
            if !entry.is_ref() && !entry.is_intermediate() {
                let mut entry = SearchEntry::construct(entry);
                let classes = Vec::from_iter(
                    entry.attrs.extract_if(|name, _| name.eq_ignore_ascii_case(CLASS)).flat_map(|it| it.1),
                );
                reading.add(&order.targets, values(entry)?, classes.iter().any(|it| is_group_class(it)))?;
            }
        }
        let result = page.finish().await;
        check(&result, reading.counts.entries)?;
        let paging =
            result.ctrls.iter().find(|Control(kind, _)| matches!(kind, Some(ControlType::PagedResults)));
        cookie = match paging {
            Some(Control(_, raw)) => raw.parse::<PagedResults>().cookie,
            None if is_first => Vec::new(),
            None => {
                return Err(
                    "The server did not say whether more pages follow, so the list may be incomplete.".into(),
                );
            }
        };
        if cookie.is_empty() {
            drop(session.with_timeout(LOGIN_TIMEOUT).unbind().await);
            return Ok(reading);
        }
    }
}

fn values(entry: SearchEntry) -> Result<impl Iterator<Item = String>, String> {
    if entry.attrs.keys().any(|name| name.contains(";range=") && !name.ends_with('*')) {
        return Err(format!(
            "The server sent only some addresses of {}. Raise its MaxValRange.",
            quoted(entry.dn)
        ));
    }
    // One value that is no UTF-8 makes all values of its attribute binary.
    let binary = entry.bin_attrs.into_values().flatten().map(|bytes| String::from_utf8_lossy(&bytes).into());
    // An alias without a domain lies in that of the entry's own address.
    let own =
        entry.attrs.iter().filter(|(name, _)| name.eq_ignore_ascii_case("mail")).flat_map(|it| it.1).next();
    let ending = own.and_then(|it| Some(it[it.rfind('@')?..].to_owned())).unwrap_or_default();
    // The first address is the main one, and must be the same in each reading.
    let mut attributes = Vec::from_iter(entry.attrs);
    attributes.sort_by_key(|(name, _)| (!name.eq_ignore_ascii_case("mail"), name.to_ascii_lowercase()));
    let texts = attributes.into_iter().flat_map(move |(name, mut values)| {
        values
            .iter_mut()
            .filter(|it| !it.contains(['@', ':']) && takes_bare_names(&name))
            .for_each(|it| *it += &ending);
        values
    });
    Ok(texts.chain(binary))
}

/// Connects with the certificate check that the customer chose. No password is sent before it passes.
async fn connect(order: &Order, server: &Ldap) -> Result<ldap3::Ldap, String> {
    let pinned =
        parse_key_digest(&server.pin).ok().and_then(|pin| DaneAnchors::of_pins(&[pin], &server.host));
    let check = pinned
        .map_or(CertificateCheck::WebPki(server.host.clone()), |it| CertificateCheck::Anchors(Arc::new(it)));
    let why = match open(order, server, &check).await? {
        Ok(session) => return Ok(session),
        Err(why) => quoted(why.to_string().trim_start_matches("I/O error: ")),
    };
    let certificate = match open(order, server, &CertificateCheck::Any).await? {
        Ok(mut session) => session.get_peer_certificate().await.ok().flatten(),
        Err(_) => None,
    };
    Err(match certificate.and_then(|it| key_digest(&it.into())) {
        Some(key) => format!(
            "We do not trust the server's certificate: {why}. Enter your certificate authority and the name in the \
             certificate, or pin the key if it is your server's: `{}`",
            hex(&key)
        ),
        None => format!(
            "The server did not encrypt the connection: {why}. It needs a certificate and TLS 1.2, with ldaps:// on \
             port 636 or ldap:// on port 389."
        ),
    })
}

/// Opens a connection. The inner error is that of TLS.
async fn open(
    order: &Order,
    server: &Ldap,
    check: &CertificateCheck,
) -> Result<Result<ldap3::Ldap, LdapError>, String> {
    let stream = order.connect(&server.host, server.port).await.map_err(|why| {
        format!("We cannot reach the server: {}. Check that it runs, and that your firewall lets our addresses in.", quoted(why))
    })?;
    let settings = LdapConnSettings::new()
        .set_std_stream(StdStream::Tcp(stream.into_std().map_err(quoted)?))
        .set_config(order.tls()?.config(check, TlsMin::Tls12).map_err(quoted)?)
        .set_starttls(server.starts_tls)
        .set_conn_timeout(LOGIN_TIMEOUT);
    // The stream is open, so the URL's host only names the certificate.
    let host =
        if server.certificate_name.is_empty() { &server.host } else { &server.certificate_name }.clone();
    Ok(LdapConnAsync::with_settings(settings, &Ldap { host, ..server.clone() }.url()).await.map(
        |(connection, session)| {
            tokio::spawn(connection.drive());
            session
        },
    ))
}

fn broken(error: LdapError) -> String {
    match error {
        LdapError::Timeout { .. } => "The server stopped answering before the list was complete.".into(),
        _ => "The connection broke, or a reply was malformed, before the list was complete.".into(),
    }
}

/// Words any result but success (RFC 4511 §4.1.9).
fn check(result: &LdapResult, entries: usize) -> Result<(), String> {
    let finding = match result.rc {
        0 => return Ok(()),
        3 | 4 | 11 => &format!(
            "The server stopped at its size limit or time limit, after {} entries. Lift these limits for our account.",
            thousands(entries as u64)
        ),
        10 => "The server refers us to another server. Check the base DN; for a forest, use port 3269.",
        32 => "The server does not know the base DN, or hides it from our account.",
        34 => "The server cannot read the account's name or the base DN. Write each like dc=example,dc=org.",
        48 | 49 => {
            "The server refuses the account or its password. Check both, and that neither has expired."
        }
        50 => "The account may not read these entries.",
        _ => "The server refuses the request.",
    };
    let words = if result.text.is_empty() { String::new() } else { format!(": {}", quoted(&result.text)) };
    Err(format!("{finding} (LDAP result {}{words})", result.rc))
}
