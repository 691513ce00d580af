//! Commands for DKIM keys: those of the operator's domains, and the one for Holdfast's own mail.
#![expect(clippy::disallowed_methods, reason = "it reads the file of a key to import")]

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Subcommand;
use data_encoding::BASE64;
use holdfast_authentication::dkim::SigningKey;
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::client::reason_of;
use holdfast_control::admin::dkim::{
    AddDomainKey, AddKey, ImportDomainKey, PrivateKey, RevokeDomainKey, RevokeKey, ShowDomainKeys, ShowKeys,
};
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::dkim::{KeyReport, ServiceKeys};
use holdfast_tenancy::dkim_keys::KeyState;
use holdfast_tenancy::import::encoding;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use super::access::Access;

#[derive(Subcommand)]
pub(super) enum DkimCommand {
    /// Make a key, and print its TXT record. It signs once DNS has the record, or an hour after that
    /// if it replaces a key. While a key waits for its record, no further one is made
    New {
        /// Your domain, as it stands in From. Its key signs the mail of clients that may relay
        /// [default: the key for Holdfast's own mail]
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Take over a key that DNS already has, such as OpenDKIM's
    Import {
        /// Your domain, as it stands in From
        #[arg(long, value_name = "NAME")]
        domain: String,
        /// The selector: the part of the record's name before ._domainkey
        #[arg(long, value_name = "NAME")]
        selector: String,
        /// The private RSA key, in PEM
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        #[command(flatten)]
        access: Access,
    },
    /// Print the keys, their TXT records, and whether DNS has them
    Show {
        /// Only the keys of this domain of yours
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        #[command(flatten)]
        access: Access,
    },
    /// End all use of a key at once, and delete its private half
    Revoke {
        /// The key's selector, as `dkim show` prints it
        selector: String,
        /// Your domain that has the key [default: the key for Holdfast's own mail]
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run(command: DkimCommand) -> anyhow::Result<()> {
    match command {
        DkimCommand::New { domain: None, access } => of_service(AddKey {}.into(), &access),
        DkimCommand::New { domain: Some(domain), access } => {
            of_domains(AddDomainKey { domain }.into(), &access).map(drop)
        }
        DkimCommand::Import { domain, selector, key, access } => {
            let key = read_key(&key).with_context(|| format!("--key {}", key.display()))?;
            of_domains(ImportDomainKey { domain, selector, key }.into(), &access).map(drop)
        }
        DkimCommand::Show { domain: None, access } => show_all(&access),
        DkimCommand::Show { domain, access } => {
            of_domains(ShowDomainKeys { domain }.into(), &access).map(drop)
        }
        DkimCommand::Revoke { selector, domain: None, access } => {
            of_service(RevokeKey { selector }.into(), &access)
        }
        DkimCommand::Revoke { selector, domain: Some(domain), access } => {
            of_domains(RevokeDomainKey { domain, selector }.into(), &access).map(drop)
        }
    }
}

fn of_service(call: Call<ServiceKeys>, access: &Access) -> anyhow::Result<()> {
    access
        .show(&access.call(call)?, |keys| print(&format!("Holdfast's own mail from {}", keys.domain), keys));
    Ok(())
}

/// Prints the keys of each domain in the answer, and returns their number.
fn of_domains(call: Call<ServiceKeys>, access: &Access) -> anyhow::Result<usize> {
    let mut count = 0;
    access.call_each(call, &mut |item: Item<ServiceKeys>| {
        let gap = if count > 0 { "\n" } else { "" };
        access.show(&item, |keys| print(&format!("{gap}Mail from {}", keys.domain), keys));
        count += 1;
    })?;
    Ok(count)
}

/// Prints the keys of Holdfast's own mail and of each domain. Either kind may be absent.
fn show_all(access: &Access) -> anyhow::Result<()> {
    let service = of_service(ShowKeys {}.into(), access);
    // Scripts read a single object there.
    if service.is_ok() && access.json {
        return Ok(());
    }
    if service.is_ok() {
        println!("");
    }
    match of_domains(ShowDomainKeys { domain: None }.into(), access) {
        Ok(0) => {
            let advice = "No domain of yours has a key. To sign your applications' mail, run `holdfast dkim new --domain NAME`.";
            service.map_err(|_| anyhow!(advice)).inspect(|()| println!("{advice}"))
        }
        Ok(_) => Ok(()),
        Err(why) if matches!(reason_of(&why), Reason::UnknownVariant { .. }) => service,
        Err(why) => Err(why),
    }
}

/// Reads a private key in PEM, in either of the forms that `opendkim-genkey` has written.
fn read_key(file: &Path) -> anyhow::Result<PrivateKey> {
    let text = encoding::decode(&std::fs::read(file)?)?;
    let key = match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
        Ok(PrivateKeyDer::Pkcs1(der)) => SigningKey::from_pkcs1(der.secret_pkcs1_der()),
        Ok(der) => SigningKey::from_pkcs8(der.secret_der()),
        Err(_) => bail!(
            "it holds no private key in PEM without a passphrase. OpenDKIM's is in the file SELECTOR.private, \
             which its KeyFile or KeyTable names"
        ),
    };
    let remedy = "make a new key with `holdfast dkim new --domain NAME`, and publish it beside the old one";
    let der = key.and_then(|key| key.to_pkcs8()).map_err(|why| anyhow!("it is {why}; {remedy}"))?;
    Ok(PrivateKey(BASE64.encode(&der)))
}

/// Prints whether `mail` is signed, and each key.
fn print(mail: &str, ServiceKeys { keys, why_unsigned, .. }: &ServiceKeys) {
    match why_unsigned {
        Some(_) if keys.iter().any(|key| key.state == KeyState::Pending) && !is_any_active(keys) => {
            println!("{mail} is not signed yet.");
        }
        Some(why) => println!("{mail} is not signed: {why}."),
        None if keys.iter().any(|key| key.state == KeyState::Active && key.published == Some(false)) => {
            println!("{mail} gets a signature that receivers cannot verify.");
        }
        None if keys.iter().any(|key| key.state == KeyState::Active && key.published.is_none()) => {
            println!("{mail} is signed, but DNS does not say whether receivers can verify that.");
        }
        None => println!("{mail} is signed."),
    }
    for key in keys {
        println!("\n{}: {}", key.selector, advice(key));
        if key.state != KeyState::Revoked {
            println!("{}", key.zone_line());
        }
    }
}

fn is_any_active(keys: &[KeyReport]) -> bool {
    keys.iter().any(|key| key.state == KeyState::Active)
}

/// Words a key's state, and the next step.
fn advice(KeyReport { state, since, until, name, published, differs, .. }: &KeyReport) -> String {
    let until = until.map(|until| until.to_string());
    let state = match (state, published, until) {
        (KeyState::Pending, Some(true), Some(until)) => {
            format!("pending. DNS has its record; it signs from {until}.")
        }
        (KeyState::Pending, Some(true), None) => {
            "pending. DNS has its record, which the leader sees shortly.".into()
        }
        (KeyState::Pending, ..) if *differs => {
            "pending. DNS has another text under its name. Check the key and the selector, or replace the record by this one.".into()
        }
        (KeyState::Pending, ..) => "pending. Publish this record, as the only one of its name.".into(),
        (KeyState::Active, Some(false), _) => {
            "active, but DNS lacks its record. Publish it again, unless you had revoked the key: a restore undoes that, so revoke it again.".into()
        }
        (KeyState::Active, ..) => format!("active since {since}."),
        (KeyState::Retired, _, until) => {
            format!("retired. Keep its record until {}.", until.unwrap_or_default())
        }
        (KeyState::Revoked, Some(false), _) => format!("revoked on {since}, and its record is gone."),
        (KeyState::Revoked, ..) => {
            format!("revoked. Delete the record {name}, or its signatures stay valid.")
        }
    };
    if published.is_none() { format!("{state} DNS gave no answer.") } else { state }
}
