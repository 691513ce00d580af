//! Pure. The requests and answers of custody on the link.
//!
//! The order of variants and fields is part of the format. A report grows by its `notes`.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::{ClusterNumber, Listed, Roster, SharedRow, Update, Verdict, Watermark};
use holdfast_core::queue::outgoing::{Account, Loan, Quota};
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::queue::tables::greylist::GreylistKey;

/// How far a keeper is behind a home.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct KeeperProgress {
    /// Messages whose latest state the keeper has not confirmed.
    pub owed: u64,
    /// Age of the oldest such change; `None` until the two have compared all rows.
    pub behind_ms: Option<u64>,
}

/// What a node says about its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Report {
    /// The cluster's roster.
    pub roster: Roster,
    /// The node that reports.
    pub node: u64,
    /// The leader that it knows.
    pub leader: Option<u64>,
    /// True if it leads. Only then are `uncopied`, `keepers` and `has_lease` known.
    pub is_leader: bool,
    /// True while the cluster takes mail without copies.
    pub is_alone: bool,
    /// True if it may deliver shared mail.
    pub has_lease: bool,
    /// Why it takes no copies.
    pub why_no_copies: Option<String>,
    /// Messages of which it is the home.
    pub waiting: u64,
    /// Those of them that no keeper is known to have.
    pub uncopied: u64,
    /// Copies of other clusters' messages.
    pub copies: u64,
    /// Rows of closed epochs.
    pub stranded: u64,
    /// The same by home.
    pub stranded_of: BTreeMap<ClusterNumber, u64>,
    /// Messages that it has ever adopted.
    pub adopted: u64,
    /// The progress of its keepers.
    pub keepers: BTreeMap<ClusterNumber, KeeperProgress>,
    /// Facts of other parts, by name.
    pub notes: BTreeMap<String, Vec<u8>>,
}

/// A place in a keeper's feed of stored copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct FeedPosition {
    /// Changes whenever the feed has a gap.
    pub(super) feed: u64,
    pub(super) next: u64,
}

/// A request. The content of a piece or a copy follows it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) enum Request {
    Report,
    /// Asks for a lease on the caller's epoch.
    Lease {
        epoch: u32,
    },
    /// Asks the witness to close an epoch of `home`.
    Close {
        home: ClusterNumber,
        epoch: u32,
    },
    Piece {
        id: MessageId,
        seq: u32,
    },
    Copy {
        row: Box<SharedRow>,
        notices: Vec<MessageId>,
        pieces: Vec<PieceRef>,
    },
    /// Brings updates, and asks for the caller's copies that were stored since `seen`.
    Sync {
        updates: Vec<Update>,
        seen: Option<FeedPosition>,
    },
    /// Asks for the caller's copies above `after`, up to `until` or the end.
    List {
        after: Option<MessageId>,
        until: Option<MessageId>,
    },
    /// Brings new rows of the caller's greylist.
    Greylist {
        triplets: Vec<GreylistKey>,
        networks: Vec<GreylistKey>,
    },
    /// Asks for a report without the parts that the caller has. Only a fleet with cells uses it.
    News(Known),
    /// Asks for loans from the shares of these whole `limits`.
    Lend {
        account: Account,
        limits: Quota,
        loans: Vec<Loan>,
    },
    /// Brings watermarks. They hold only for the leader that has this `feed`.
    Watermarks {
        feed: u64,
        watermarks: Vec<Watermark>,
    },
    /// Asks what is known better about these rows, which the caller is about to adopt.
    Corrections(Vec<Listed>),
}

/// The digests of a caller's roster, and of the notes in the last report that it has.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct Known {
    pub(super) roster: u64,
    pub(super) notes: BTreeMap<String, u64>,
}

/// A report without the parts that the caller has. Its roster has no members if it equals the caller's.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct News {
    pub(super) report: Report,
    /// The names of the notes that are left out.
    pub(super) unchanged: Vec<String>,
}

/// A lender's answer about one limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Lent {
    /// The recipients that it has given up.
    pub recipients: u32,
    /// Those that it has counted itself.
    pub count: u32,
    /// The time until that count ends.
    pub period_left_ms: u64,
}

/// An answer.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) enum Answer {
    /// The node does not lead, could not commit, or could not read the request.
    Failed(String),
    Report(Box<Report>),
    Granted,
    /// No lease, or no closing while a lease may still run.
    Denied,
    /// The epoch is closed in this roster.
    Closed(Box<Roster>),
    Verdict(Verdict),
    Synced {
        verdicts: Vec<Verdict>,
        stored: Vec<Listed>,
        seen: FeedPosition,
        /// Messages of which the keeper has only pieces.
        unfinished: Vec<MessageId>,
    },
    /// The copies up to `through`, which is `None` at the end.
    Listed {
        copies: Vec<Listed>,
        through: Option<MessageId>,
    },
    News(Box<News>),
    /// One for each loan that was asked for.
    Lent(Vec<Lent>),
    /// The corrections of the first `checked` rows.
    Corrections {
        checked: u32,
        updates: Vec<Update>,
    },
}

impl Request {
    /// True if only a cluster of the same cell may ask it.
    pub(super) fn is_of_custody(&self) -> bool {
        !matches!(self, Request::Report | Request::News(_) | Request::Greylist { .. } | Request::Lend { .. })
    }

    /// Encodes the request with its `content`.
    pub(super) fn encode(&self, content: &[u8]) -> bytes::Bytes {
        let head = holdfast_storage::codec::encode(self);
        [&(head.len() as u32).to_le_bytes()[..], &head, content].concat().into()
    }

    /// Reads a request and its content.
    pub(super) fn decode(bytes: &bytes::Bytes) -> Option<(Request, bytes::Bytes)> {
        let (length, rest) = bytes.split_first_chunk()?;
        let head = rest.get(..u32::from_le_bytes(*length) as usize)?;
        let request = holdfast_storage::codec::decode("request", head).ok()?;
        Some((request, bytes.slice(length.len() + head.len()..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the numbers of requests. A node refuses one that a later version has appended.
    #[test]
    fn requests_keep_their_numbers_and_an_unknown_one_is_refused() {
        assert_eq!(Request::List { after: None, until: None }.encode(&[])[..], [3, 0, 0, 0, 6, 0, 0]);
        let batch = Request::Greylist { triplets: vec![GreylistKey(9)], networks: Vec::new() };
        assert_eq!(batch.encode(&[])[..], [4, 0, 0, 0, 7, 1, 9, 0]);
        assert_eq!(Request::decode(&batch.encode(&[])), Some((batch, bytes::Bytes::new())));
        assert_eq!(Request::decode(&vec![4, 0, 0, 0, 200, 1, 9, 0].into()), None);
    }
}
