//! Pure. The types of a domain's settings against impersonation, dangerous files and bulk mail.
//!
//! Defaults and the order of variants are part of the format.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::queue::named_setting::quoted;

/// Most entries of a list of extensions.
const EXTENSIONS_MAX: usize = 200;
/// Most characters of one entry.
const EXTENSION_CHARS_MAX: usize = 20;
/// Extensions that Windows runs or mounts on a double click. `com` is absent because files get named after domains.
const PROGRAMS: &str = "appx bat chm cmd cpl exe hta img iso jar js jse lnk msc msi msix msp pif ps1 psm1 reg scf \
                        scr sct udf url vb vbe vbs vhd vhdx wsc wsf wsh xll";
/// Archives whose files we cannot list, so that they could hide any program.
const CLOSED_ARCHIVES: &str = "ace arj bz2 cab lha lz lzh lzma wim xz z zst";

/// The treatment of mail of one class.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Treatment {
    /// Do not look for it
    #[default]
    Off,
    /// Deliver it, with its class in a header field
    Mark,
    /// Keep it in the quarantine
    Quarantine,
}

/// Extensions of files in lower case, in order. A text holds them, so that a copy is cheap.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "Typed", into = "Vec<String>")]
pub struct BannedExtensions(String);

#[derive(Deserialize)]
#[serde(untagged, expecting = "a list of extensions, such as exe, js")]
enum Typed {
    List(Vec<String>),
    Text(String),
}

impl BannedExtensions {
    /// The entry for Office files with macros, whatever their name.
    pub const MACROS: &str = "macros";
    /// The entry for archives with a password.
    pub const ENCRYPTED_ARCHIVE: &str = "encrypted-archive";

    /// Returns the list that a domain gets with the filter.
    pub fn recommended() -> BannedExtensions {
        Self::parse(&format!("{PROGRAMS} {CLOSED_ARCHIVES}")).expect("the list is valid")
    }

    /// Reads a list as people type it, also as `*.exe; .JS`.
    ///
    /// # Errors
    /// The entry that is no extension, or the bound.
    pub fn parse(text: &str) -> Result<BannedExtensions, String> {
        let words =
            text.split(|it: char| it.is_whitespace() || ",;|".contains(it)).filter(|it| !it.is_empty());
        let mut all = BTreeSet::new();
        for word in words {
            let bare = word.trim_start_matches(['*', '.']).to_ascii_lowercase();
            let is_plain = bare.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
            if !(is_plain && (1..=EXTENSION_CHARS_MAX).contains(&bare.len())) {
                return Err(format!(
                    "{} is no extension; write only the part after the last dot, such as exe",
                    quoted(word)
                ));
            }
            all.insert(bare);
        }
        if all.len() <= EXTENSIONS_MAX {
            Ok(BannedExtensions(Vec::from_iter(all).join(" ")))
        } else {
            Err(format!("name at most {EXTENSIONS_MAX} extensions"))
        }
    }

    /// Lists them.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_whitespace()
    }

    /// True if it has `extension`, in any case.
    pub fn has(&self, extension: &str) -> bool {
        self.iter().any(|it| it.eq_ignore_ascii_case(extension))
    }

    /// True if it has all that the shipped rules of rspamd take for a program.
    pub fn has_all_programs(&self) -> bool {
        PROGRAMS.split_whitespace().all(|it| self.has(it))
    }
}

impl TryFrom<Typed> for BannedExtensions {
    type Error = String;

    fn try_from(typed: Typed) -> Result<BannedExtensions, String> {
        match typed {
            Typed::List(all) => Self::parse(&all.join(" ")),
            // The command line then reads it as JSON, for no list at all.
            Typed::Text(text) if text == "null" => Err(text),
            // It shows a list in this form.
            Typed::Text(text) => Self::parse(&text.replace(['[', ']', '"'], " ")),
        }
    }
}

impl From<BannedExtensions> for Vec<String> {
    fn from(all: BannedExtensions) -> Vec<String> {
        all.iter().map(String::from).collect()
    }
}

impl JsonSchema for BannedExtensions {
    fn schema_name() -> Cow<'static, str> {
        "BannedExtensions".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "array", "items": { "type": "string" }, "maxItems": EXTENSIONS_MAX })
    }
}

#[test]
fn extensions_are_read_as_people_write_them() {
    let read = |text| BannedExtensions::parse(text).map(|it| it.0);
    assert_eq!(read("*.EXE; .js,exe\r\n7z"), Ok("7z exe js".into()));
    assert!(read("tar.gz").unwrap_err().starts_with("`tar.gz` is no extension"));
    assert!(BannedExtensions::recommended().has_all_programs());
}
