//! `holdfast top`: polls the cluster and redraws one screen. `top_screen.rs` has the layout.

use std::io::{IsTerminal, Write};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use holdfast_base::clock;
use holdfast_control::admin::answers::shape::Shape;
use holdfast_control::admin::answers::status::Status;
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::queue::ShowShape;
use serde_json::json;

use super::access::{Access, client};
use super::parse::span_ms;
use super::print;
use super::top_screen::{History, Screen, Tone};

/// Columns and rows of a screen that is no terminal.
const DEFAULT_SIZE: (usize, usize) = (110, 40);
const INTERVAL_MIN_MS: u64 = 100;

/// The arguments of `top`.
#[derive(Args)]
pub(super) struct Options {
    /// Time between screens
    #[arg(long, default_value = "1s")]
    interval: String,
    /// End after this many screens [default: at Ctrl-C]
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    access: Access,
}

/// Draws screens until the count is reached. An unreachable cluster is shown, and polled again.
pub(super) fn run(options: &Options) -> anyhow::Result<()> {
    let access = &options.access;
    let interval_ms = span_ms(&options.interval)?;
    ensure!(interval_ms >= INTERVAL_MIN_MS, "--interval: use at least {INTERVAL_MIN_MS}ms");
    client(access)?;
    let is_terminal = std::io::stdout().is_terminal();
    let began = clock::now();
    let mut history = History::default();
    for number in 0..options.count.unwrap_or(u64::MAX) {
        if number > 0 {
            std::thread::sleep(Duration::from_millis(interval_ms));
        }
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_col > 0);
        let (columns, rows) = size.map_or(DEFAULT_SIZE, |size| (size.ws_col.into(), size.ws_row.into()));
        let polled =
            poll(access, rows).inspect(|(status, shape)| history.add(began.elapsed(), status, shape));
        let time = clock::wall().format("%H:%M:%S UTC").to_string();
        let screen = match polled {
            Ok((status, shape)) if access.json => {
                println!(
                    "{}",
                    json!({ "status": status.json, "shape": shape.json, "per_second": history.rates() })
                );
                Screen::default()
            }
            Ok(_) => Screen::of(&history, &time, columns, rows),
            Err(error) if access.json => return Err(error),
            Err(error) => Screen::of_failure(&format!("{error:#}"), &time),
        };
        if is_terminal && !access.json {
            draw(&screen, columns, rows)?
        } else {
            screen.lines.iter().for_each(|(_, line)| println!("{line}"))
        }
        if print::STDOUT_CLOSED.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(())
}

fn poll(access: &Access, domains: usize) -> anyhow::Result<(Item<Status>, Item<Shape>)> {
    let shape = access.call(ShowShape { limit: domains })?;
    Ok((access.call(ShowStatus {})?, shape))
}

/// Overwrites the terminal from its top. No mode is changed, so Ctrl-C needs no cleanup.
fn draw(screen: &Screen, columns: usize, rows: usize) -> std::io::Result<()> {
    let has_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let mut text = String::from("\x1b[H");
    for (tone, line) in screen.lines.iter().take(rows.saturating_sub(1)) {
        let style = match tone {
            Tone::Heading => "7",
            Tone::Good if has_colour => "32",
            Tone::Warning if has_colour => "33",
            Tone::Bad if has_colour => "1;31",
            _ => "0",
        };
        text += &format!("\x1b[{style}m{line:columns$.columns$}\x1b[0m\r\n");
    }
    let mut out = std::io::stdout().lock();
    out.write_all((text + "\x1b[J").as_bytes())?;
    out.flush()
}
