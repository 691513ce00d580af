//! `holdfast store copies`: lists the copies that a stopped node keeps for other clusters.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_core::queue::Message;
use holdfast_core::text::counted;
use holdfast_node::at_rest_keys;
use holdfast_node::stopped_log::inventory::{self, Finding, Mail};
use holdfast_node::stopped_log::survivor::Survivor;
use serde_json::json;

use super::rescue_text::loss;

#[derive(Args)]
pub(super) struct CopiesOptions {
    /// The data directory of a stopped node
    dir: PathBuf,
    /// Only the copies of this cluster's mail
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    /// The file with the directory's at-rest keys
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Print JSON, one object a line
    #[arg(long)]
    json: bool,
}

pub(super) fn run(options: &CopiesOptions) -> anyhow::Result<()> {
    let keys = at_rest_keys::of_directory(&options.dir, options.key_file.as_deref())?;
    let survivor = Survivor::open(&options.dir, &keys)?;
    let home = options.of.as_deref().map(|name| survivor.cluster_number(name)).transpose().context("--of")?;
    let mut whole = 0;
    let mut damaged = survivor.extent().damaged_places;
    inventory::each(&survivor, Mail::Copies(home), &mut |finding| {
        if let Finding::Whole(copy) = finding {
            whole += 1;
            print_copy(copy, &survivor.copy_of(copy).unwrap_or_default(), options.json);
        } else if let Some((line, object)) = loss(&finding) {
            damaged += 1;
            println!("{}", if options.json { object.to_string() } else { line });
        }
        Ok(())
    })?;
    if !options.json {
        println!("Found whole copies of {}.", counted(whole, "message"));
    }
    ensure!(damaged == 0, "{}: damaged; try another node's directory too", options.dir.display());
    Ok(())
}

fn print_copy(copy: &Message, home: &str, as_json: bool) {
    let id = copy.id.to_string();
    let size = copy.size;
    let sender = copy.envelope.sender.to_string();
    let address = |number: u16| copy.envelope.recipients[usize::from(number)].address.to_string();
    let recipients = Vec::from_iter(copy.unsettled().map(address));
    if as_json {
        println!(
            "{}",
            json!({"type": "copy", "id": id, "home": home, "size": size, "sender": sender, "recipients": recipients})
        )
    } else {
        println!("{id}  {size} bytes  of {home}  from <{sender}> to <{}>", recipients.join(">, <"))
    }
}
