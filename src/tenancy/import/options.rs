//! Pure. The choices for one import, its result, and the advice that fits each interface.

use std::collections::BTreeSet;

use super::address::trim;
use super::addressee::Addressee;

/// Most columns that a customer names.
const CUSTOMER_COLUMNS_MAX: usize = 32;

/// The way by which a file comes. Advice names the options as they are called there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interface {
    /// `holdfast mailbox load`.
    #[default]
    CommandLine,
    /// A form of the panel.
    Panel,
    /// The HTTP API.
    Api,
}

impl Interface {
    pub(super) fn skip_advice(self) -> &'static str {
        match self {
            Self::CommandLine => "say --skip-other-domains",
            Self::Panel => "check “Skip addresses of other domains”",
            Self::Api => "set skip_other_domains=true",
        }
    }

    pub(super) fn column_option(self) -> &'static str {
        match self {
            Self::CommandLine => "--column",
            Self::Panel => "the field “Columns”",
            Self::Api => "the parameter `columns`",
        }
    }

    pub(super) fn column_advice(self) -> String {
        match self {
            Self::CommandLine => "name one with --column, or repeat it".into(),
            Self::Panel | Self::Api => format!("name one or more in {}", self.column_option()),
        }
    }

    pub(super) fn empty_advice(self, domain: &str) -> String {
        match self {
            Self::CommandLine => format!("to have no list any more, say `holdfast mailbox drop {domain}`"),
            Self::Panel | Self::Api => format!("write them in full, like name@{domain}"),
        }
    }
}

/// The user's choices for one file.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// The columns to read, by heading or by number from 1. Empty: found by their addresses.
    pub columns: Vec<String>,
    /// Skips addresses of other domains instead of refusing the file.
    pub skip_other_domains: bool,
    /// The way by which the file comes.
    pub interface: Interface,
    /// Reports a broken last line in [`ImportedList::cut_short`] instead of refusing the file.
    pub reports_cut: bool,
}

impl ImportOptions {
    /// Builds a customer's choices. `columns` has commas between the columns.
    pub fn of_customer(interface: Interface, columns: &str, skip_other_domains: bool) -> ImportOptions {
        let columns = columns.splitn(CUSTOMER_COLUMNS_MAX, ',').map(trim).filter(|column| !column.is_empty());
        ImportOptions {
            columns: columns.map(String::from).collect(),
            skip_other_domains,
            interface,
            reports_cut: false,
        }
    }
}

/// The content of a file.
#[derive(Debug, Default)]
pub struct ImportedList {
    /// Normalized local parts; the empty name is the catch-all.
    pub names: BTreeSet<String>,
    /// The people with several addresses, and the groups.
    pub addressees: Vec<Addressee>,
    /// Remarks for the operator on what was left out.
    pub notes: Vec<String>,
    /// The place where the file seems to be cut short.
    pub cut_short: Option<String>,
}
