//! A mutation fuzzer for the parsers of untrusted input. No input may cause a panic or break a
//! property that [`readers`] asserts.
//!
//! Each reader returns a coarse signature of its result. An input with a new signature is kept and
//! mutated further.
//!
//! | variable | effect |
//! | --- | --- |
//! | `HOLDFAST_FUZZ` | number of inputs per reader |
//! | `HOLDFAST_FUZZ_KEEP` | writes the kept inputs to `corpus/`, where the next run starts |
//! | `HOLDFAST_FUZZ_INPUT` | replays the input that a failure printed |
#![expect(clippy::disallowed_methods, reason = "the test reads its environment and writes its corpus")]

mod directories;
mod filter;
mod link;
mod readers;
mod senders;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Instant;

use holdfast_simulation::Chance;

/// Inputs that a run goes on from, of each reader.
const KEPT_MAX: usize = 2000;
/// Inputs that it leaves for the next one, besides those that were written by hand.
const LEFT_MAX: usize = 200;
/// Longest input, octets.
const INPUT_BYTES_MAX: usize = 4096;
/// Inputs of each reader in an ordinary run of the tests.
const INPUTS: u64 = 50_000;
/// What is put in more often than chance would.
const WORDS: [&[u8]; 25] = [
    b"\r\n",
    b"\n",
    b"\r",
    b".",
    b"\r\n.\r\n",
    b"\0",
    b" ",
    b"<",
    b">",
    b"\"",
    b"\\",
    b"@",
    b":",
    b"=",
    b"+",
    b"[",
    b"]",
    b";",
    b"\xc3\xbc",
    b"\xff",
    b"4294967296",
    b" LAST",
    b"-",
    b"\t",
    b"\r\n\r\n\0\r\nQUIT\n", // with which a PROXY header of version 2 begins
];

type Reader = fn(&[u8]) -> u64;

macro_rules! readers {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            let corpus = include_str!(concat!("corpus/", stringify!($name), ".txt"));
            run(stringify!($name), readers::$name, corpus);
        })*
    };
}

readers!(
    lines,
    session,
    data,
    chunks,
    replies,
    addresses,
    parameters,
    proxy_headers,
    dns_answers,
    policies,
    traces,
    mailbox_files,
    mailbox_workbooks,
    relay_hosts,
    notices,
    http_fields,
    http_uploads,
    backups,
    link_frames,
    sender_checks,
    sloppy_senders,
    directory_values,
    id_tokens,
    filtered_mail,
    scanner_answers
);

/// Runs one reader, and says how it was.
fn run(name: &str, reader: Reader, corpus: &str) {
    if let Ok(input) = std::env::var("HOLDFAST_FUZZ_INPUT") {
        reader(&plain(&input));
        return;
    }
    // These readers parse each input several times, or with unoptimised libraries.
    let is_slow = name == "backups" || name.starts_with("mailbox_") || name.starts_with("http_");
    let usual = if is_slow { INPUTS / 20 } else { INPUTS };
    let inputs = std::env::var("HOLDFAST_FUZZ").ok().and_then(|text| text.parse().ok()).unwrap_or(usual);
    let seed = holdfast_simulation::single_seed();
    let began = Instant::now();
    match fuzz(reader, corpus.lines().map(plain).collect(), inputs, seed) {
        Ok(kept) => {
            let took = began.elapsed().as_secs_f64();
            println!("{name}: {inputs} inputs in {took:.1} s, {} kinds", kept.len());
            if std::env::var_os("HOLDFAST_FUZZ_KEEP").is_some() {
                // Behind what was written by hand and an empty line; of all lengths.
                let (by_hand, _) = corpus.split_once("\n\n").unwrap_or((corpus.trim_end(), ""));
                let left = kept.iter().step_by(kept.len().div_ceil(LEFT_MAX));
                let left: String = left.map(|input| escaped(input) + "\n").collect();
                let text = format!("{by_hand}\n\n{left}");
                let file = format!("{}/quick/fuzz/corpus/{name}.txt", env!("CARGO_MANIFEST_DIR"));
                std::fs::write(file, text).expect("the corpus is ours");
            }
        }
        Err(input) => {
            panic!("again: HOLDFAST_FUZZ_INPUT='{}' cargo suite --no-capture fuzz::{name}", escaped(&input))
        }
    }
}

thread_local! {
    /// Whether something has panicked, whoever caught it: as strict as a build in which panics abort.
    static PANICKED: Cell<bool> = const { Cell::new(false) };
}

fn note_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICKED.set(true);
            before(panic);
        }));
    });
}

/// Tries a corpus and so many inputs made from it. What is worth keeping, the shortest first; or the input at which the reader panics.
fn fuzz(reader: Reader, corpus: Vec<Vec<u8>>, inputs: u64, seed: u64) -> Result<Vec<Vec<u8>>, Vec<u8>> {
    let mut chance = Chance(seed);
    // Inputs to go on from, and the shortest of which the same came: the first may have more in them that counts later.
    let mut kept = Vec::new();
    let mut shortest = BTreeMap::<u64, Vec<u8>>::new();
    let mut given = corpus.into_iter();
    note_panics();
    for _ in 0..inputs {
        let input = match given.next() {
            Some(input) => input,
            None => changed(&kept, &mut chance),
        };
        match catch_unwind(AssertUnwindSafe(|| reader(&input))) {
            Ok(came) if !PANICKED.get() => match shortest.get_mut(&came) {
                Some(known) if input.len() < known.len() => *known = input,
                None if kept.len() < KEPT_MAX => {
                    kept.push(input.clone());
                    shortest.insert(came, input);
                }
                _ => {}
            },
            _ => return Err(input),
        }
    }
    let mut shortest: Vec<Vec<u8>> = shortest.into_values().collect();
    shortest.sort_by_key(Vec::len);
    Ok(shortest)
}

/// One of these inputs with some changes.
fn changed(kept: &[Vec<u8>], chance: &mut Chance) -> Vec<u8> {
    let mut below = |bound: usize| chance.below(bound as u64 + 1) as usize;
    let any = |below: &mut dyn FnMut(usize) -> usize| {
        kept.get(below(kept.len().saturating_sub(1))).cloned().unwrap_or_default()
    };
    let mut input = any(&mut below);
    for _ in 0..=below(5) {
        let at = below(input.len());
        let to = at + below((input.len() - at).min(40));
        match below(7) {
            0 if at < input.len() => input[at] ^= 1 << below(7),
            1 if at < input.len() => input[at] = below(255) as u8,
            2 => drop(input.drain(at..to)),
            3 => {
                let part = input[at..to].to_vec();
                let into = below(input.len());
                drop(input.splice(into..into, part));
            }
            4 => {
                let other = any(&mut below);
                let from = below(other.len());
                drop(input.splice(at..to, other[from..].iter().copied().take(200)));
            }
            5 => input.truncate(at),
            _ => drop(input.splice(at..at, WORDS[below(WORDS.len() - 1)].iter().copied())),
        }
    }
    input.truncate(INPUT_BYTES_MAX);
    input
}

/// Octets in one line of text.
fn escaped(input: &[u8]) -> String {
    input.escape_ascii().to_string().replace("\\'", "\\x27")
}

/// The octets of such a line.
fn plain(line: &str) -> Vec<u8> {
    let mut octets = Vec::new();
    let mut rest = line.bytes();
    while let Some(octet) = rest.next() {
        octets.push(match octet {
            b'\\' => match rest.next() {
                Some(b'r') => b'\r',
                Some(b'n') => b'\n',
                Some(b't') => b'\t',
                Some(b'x') => {
                    let mut digit = || (rest.next().unwrap_or(b'0') as char).to_digit(16).unwrap_or(0) as u8;
                    digit() << 4 | digit()
                }
                other => other.unwrap_or(b'\\'),
            },
            octet => octet,
        });
    }
    octets
}

#[test]
fn escaped_octets_are_those_octets() {
    let all: Vec<u8> = (0..=255).collect();
    assert_eq!(plain(&escaped(&all)), all);
}

/// A mistake that takes three steps is found, and chance alone would not.
#[test]
fn what_is_hidden_behind_steps_is_found() {
    fn hidden(input: &[u8]) -> u64 {
        let steps = [&b"STEP ONE\r\n"[..], b"STEP TWO\r\n", b"STEP THREE\r\n"];
        let mut rest = input;
        let depth = steps.iter().take_while(|step| {
            let found = memchr::memmem::find(rest, step);
            rest = found.map_or(&[][..], |at| &rest[at + step.len()..]);
            found.is_some()
        });
        let depth = depth.count();
        assert!(depth < 3, "found");
        depth as u64
    }
    let corpus = || vec![b"STEP ONE\r\nSTEP THREE\r\n".to_vec(), b"STEP TWO\r\n".to_vec()];
    assert!(fuzz(hidden, corpus(), 200_000, 1).is_err());
}

#[test]
fn a_panic_that_somebody_catches_is_found() {
    fn careless(input: &[u8]) -> u64 {
        u64::from(catch_unwind(|| assert!(!input.contains(&b'!'))).is_ok())
    }
    assert!(fuzz(careless, vec![b"!".to_vec()], 1, 1).is_err());
    PANICKED.set(false);
    assert!(fuzz(careless, vec![b"?".to_vec()], 1, 1).is_ok());
}
