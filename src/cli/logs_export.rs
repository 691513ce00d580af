//! Writes a customer's export. The superuser's key stays here, and no archive is decrypted.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the export's file")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use clap::Args;
use data_encoding::BASE64;
use holdfast_base::clock;
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::customers::logs::stores::RetentionStep;
use holdfast_control::operations::log_stores::protocol::{ArchiveFile, Inventory, Order, Task};
use holdfast_core::text::{counted, hex};
use holdfast_tenancy::CustomerId;
use holdfast_tools::logstore::archive_keys::{unwrap, wrap};

use super::fleet_directory::FleetAccess;
use super::logs_stores::Gateway;

const README: &str =
    "Your mail logs: an archive or more for each day and store, with one JSON object on each line.
YOUR.key is the private half of the key that you gave us. You need age 1.3 or later.

    sha256sum --check SHA256SUMS
    age -d -i YOUR.key keys.age > archive.key
    for file in archives/*; do age -d -i archive.key \"$file\" | zstd -d; done
";

#[derive(Args)]
pub(super) struct Options {
    /// The customer's id, or one of its proven domains
    customer: String,
    /// A superuser's private key, from age-keygen
    #[arg(long)]
    key: PathBuf,
    /// The customer's public key, age1...
    #[arg(long)]
    to: String,
    /// The file to write [default: logs-CUSTOMER.tar]
    #[arg(long)]
    out: Option<PathBuf>,
    /// Go on without an unreachable log archive or a damaged file, and name them in the export
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    access: FleetAccess,
}

/// A file with the digest of what was written to it.
struct Hashed(File, digest::Context);

impl Hashed {
    fn create(path: &Path) -> anyhow::Result<Hashed> {
        Ok(Hashed(
            File::create(path).with_context(|| path.display().to_string())?,
            digest::Context::new(&SHA256),
        ))
    }
}

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| self.1.update(&bytes[..*count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.sync_all()
    }
}

struct Export<'a> {
    options: &'a Options,
    gateway: Gateway,
    id: CustomerId,
    archives: usize,
    left_out: Vec<String>,
}

pub(super) fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(
        !options.to.contains("SECRET-KEY"),
        "--to takes the customer's public key, age1..., and never a private one"
    );
    wrap(b"", std::slice::from_ref(&options.to)).context("--to")?;
    fs::metadata(&options.key).with_context(|| format!("--key {}", options.key.display()))?;
    let gateway = Gateway::open(&options.access)?;
    let id = gateway.step(&options.customer, RetentionStep::Show)?.typed.customer;
    let out = options.out.clone().unwrap_or(format!("logs-{id}.tar").into());
    ensure!(!out.exists(), "{} exists; move it away, or name another file with --out", out.display());
    gateway.step(id.as_str(), RetentionStep::Export(shortened(options.to.trim())))?;
    let mut export = Export { options, gateway, id, archives: 0, left_out: Vec::new() };
    let scratch = ["partial", "piece"].map(|it| out.with_added_extension(it));
    let written =
        export.write(&scratch).and_then(|sha256| Ok(fs::rename(&scratch[0], &out).map(|()| sha256)?));
    scratch.iter().for_each(|file| drop(fs::remove_file(file)));
    let sha256 = written?;
    let Export { gateway, id, archives, left_out, .. } = export;
    if options.access.json {
        println!(
            "{}",
            serde_json::json!({ "file": out, "archives": archives, "sha256": sha256, "left_out": left_out })
        )
    } else {
        println!(
            "wrote {}: {}\n  SHA-256 {sha256}{}",
            out.display(),
            counted(archives, "archive"),
            String::from_iter(left_out.iter().map(|it| format!("\n  left out: {it}")))
        )
    }
    if left_out.is_empty() {
        gateway.step(id.as_str(), RetentionStep::Exported(sha256)).map(drop)
    } else {
        Ok(())
    }
}

/// Returns enough of a public key to recognize it in the activity. A post-quantum one has 2,000 characters.
fn shortened(public: &str) -> String {
    if public.len() > 100 { format!("{public:.62}...") } else { public.into() }
}

impl Export<'_> {
    /// Passes over a store's failure only under `--partial`.
    fn excuse<T>(&mut self, store: &str, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        if let Err(why) = &result {
            ensure!(
                self.options.partial,
                "the log archive {store}: {why:#}. Nothing was written; --partial exports the rest"
            );
            self.left_out.push(format!("the log archive {store}: {why:#}"));
        }
        Ok(result.ok())
    }

    /// Writes the tar file, and returns its digest.
    fn write(&mut self, [path, piece]: &[PathBuf; 2]) -> anyhow::Result<String> {
        let mut tar = tar::Builder::new(Hashed::create(path)?);
        let mut keys = Vec::new();
        let mut files = Vec::new();
        let mut sums = String::new();
        for store in self.gateway.stores()? {
            let Some(Inventory { archives, key: Some(key) }) =
                self.excuse(&store, self.gateway.run(&store, Task::Seal(self.id.clone())))?
            else {
                continue;
            };
            let opened = unwrap(&key, &fs::read(&self.options.key)?);
            keys.extend(opened.with_context(|| {
                format!(
                    "--key is none of the superuser_keys for which {store} has wrapped this customer's key"
                )
            })?);
            files.extend(archives.into_iter().map(|it| (store.clone(), it)));
        }
        let root = format!("logs-{}", self.id);
        let mut add = |name: &str, bytes: u64, content: &mut dyn io::Read| {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes);
            header.set_mode(0o600);
            header.set_mtime(clock::unix_s());
            tar.append_data(&mut header, format!("{root}/{name}"), content)
        };
        for (store, it) in files {
            if self.excuse(&store, self.fetch(&store, &it, piece))?.is_some() {
                let name = format!("archives/{}", it.file.rsplit('/').next().unwrap_or_default());
                add(&name, it.bytes, &mut File::open(piece)?)?;
                sums += &format!("{}  {name}\n", it.sha256);
                self.archives += 1;
            }
        }
        let readme = README.to_string()
            + &String::from_iter(self.left_out.iter().map(|it| format!("\nLEFT OUT: {it}\n")));
        for (name, bytes) in [
            ("keys.age", wrap(&keys, std::slice::from_ref(&self.options.to))?.into_bytes()),
            ("README.txt", readme.into()),
        ] {
            add(name, bytes.len() as u64, &mut &bytes[..])?;
            sums += &format!("{}  {name}\n", hex(digest::digest(&SHA256, &bytes).as_ref()));
        }
        add("SHA256SUMS", sums.len() as u64, &mut sums.as_bytes())?;
        let mut file = tar.into_inner()?;
        Ok(file.flush().map(|()| hex(file.1.finish().as_ref()))?)
    }

    /// Copies an archive to `piece`, and checks its digest.
    fn fetch(&self, store: &str, it: &ArchiveFile, piece: &Path) -> anyhow::Result<()> {
        let mut file = Hashed::create(piece)?;
        let mut offset = 0;
        while offset < it.bytes {
            let text = self.gateway.ask::<String>(LogsRequest::Order(
                store.into(),
                Order::Read(self.id.clone(), it.file.clone(), offset),
            ))?;
            match BASE64.decode(text.as_bytes())? {
                bytes if bytes.is_empty() => bail!("{} is cut short", it.file),
                bytes => offset += file.write_all(&bytes).map(|()| bytes.len() as u64)?,
            }
        }
        ensure!(hex(file.1.finish().as_ref()) == it.sha256, "{} is damaged", it.file);
        Ok(())
    }
}
