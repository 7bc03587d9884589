//! What a row of counts stands for, and how a table of rows is kept small.
//!
//! A row that has no room is added to its *parent*, so totals stay exact:
//!
//! ```text
//! a partition ─→ the other partitions of its topic ──┐
//! a client ────→ the other ids of its user and host ─┼─→ the rest of its kind
//! any other row ─────────────────────────────────────┘
//! ```

use super::Counts;
use ahash::HashMap;
use purlin_admin_api::load::{ClientHash, ClientKey};
use purlin_base::types::hash::fnv1a;
use purlin_base::types::{PartitionIndex, TopicName};
use std::hash::Hash;
use std::sync::Arc;

/// The memory of one row, without the text that its key refers to.
pub(super) const ROW_BYTES: usize = size_of::<(Key, Counts)>();

/// A table of counts. `T` identifies a topic.
pub(super) type Rows<T = TopicName> = HashMap<Key<T>, Counts>;

/// The subject of a row. `T` identifies a topic: by its id while requests are counted, and by its
/// name in the history, which outlasts a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Key<T = TopicName> {
    Partition(T, PartitionIndex),
    OtherPartitions(T),
    Topic(T),
    Client(Arc<ClientKey>),
    /// The requests that name a group.
    Group(Arc<str>),
    /// A client's fetches from a topic.
    Reads(ClientDigest, T),
    /// A client's requests as a member of a group or, with a topic, its commits for that topic.
    Member(ClientDigest, Arc<str>, Option<T>),
    Rest(Kind),
}

/// Stands for a client in the rows that requests look up, so that they need not hash its texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ClientDigest {
    /// A guess of the client's texts can be checked against this, so it is as secret as they are.
    pub(super) hash: ClientHash,
    user_hash: u64,
}

impl ClientDigest {
    pub(super) fn of(key: &ClientKey) -> Self {
        Self { hash: ClientHash::of(key), user_hash: fnv1a(key.user.bytes()) }
    }

    pub(super) fn belongs_to(&self, user: &str) -> bool {
        self.user_hash == fnv1a(user.bytes())
    }
}

/// The rows of one kind do not overlap, so they can be added up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Partitions,
    Topics,
    Clients,
    Groups,
    Reads,
    Members,
}

const KIND_COUNT: usize = Kind::Members as usize + 1;

/// How far a row is from the rest of its kind. A parent has a later level than its children.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Single,
    Sum,
    Rest,
}

impl<T: Clone> Key<T> {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Partition(..) | Self::OtherPartitions(_) => Kind::Partitions,
            Self::Topic(_) => Kind::Topics,
            Self::Client(_) => Kind::Clients,
            Self::Group(_) => Kind::Groups,
            Self::Reads(..) => Kind::Reads,
            Self::Member(..) => Kind::Members,
            Self::Rest(kind) => *kind,
        }
    }

    /// The memory of a row with this key. A topic's name is shared with the metadata.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Client(key) => ROW_BYTES + client_key_bytes(key),
            Self::Group(group) | Self::Member(_, group, _) => ROW_BYTES + group.len(),
            _ => ROW_BYTES,
        }
    }

    fn level(&self) -> Level {
        match self {
            Self::Rest(_) => Level::Rest,
            Self::OtherPartitions(_) => Level::Sum,
            Self::Client(key) if key.client_id.is_none() => Level::Sum,
            _ => Level::Single,
        }
    }

    fn parent(&self) -> Self {
        match self {
            Self::Partition(topic, _) => Self::OtherPartitions(topic.clone()),
            Self::Client(key) if key.client_id.is_some() => Self::Client(Arc::new(other_ids(key))),
            _ => Self::Rest(self.kind()),
        }
    }
}

pub(super) fn client_key_bytes(key: &ClientKey) -> usize {
    let id_bytes = key.client_id.as_ref().map_or(0, String::len);
    size_of::<ClientKey>() + id_bytes + key.user.len() + key.host.len()
}

/// The key that stands for the further ids of this client's user and host.
pub(super) fn other_ids(key: &ClientKey) -> ClientKey {
    ClientKey { client_id: None, user: key.user.clone(), host: key.host.clone() }
}

/// Keeps the rows with the largest shares of their kinds, within `bytes_max`. The others are added
/// to their parents, which get at least a quarter of the room.
pub(super) fn keep_largest<T: Clone + Eq + Hash>(
    mut rows: Rows<T>,
    bytes_max: usize,
) -> Vec<(Key<T>, Counts)> {
    if rows.keys().map(Key::bytes).sum::<usize>() <= bytes_max {
        return rows.into_iter().collect();
    }
    let mut totals = [Counts::default(); KIND_COUNT];
    for (key, counts) in &rows {
        totals[key.kind() as usize] += *counts;
    }
    let mut kept = Vec::new();
    let mut bytes_left = bytes_max.saturating_sub(KIND_COUNT * ROW_BYTES);
    for (level, reserved_bytes) in [(Level::Single, bytes_left / 4), (Level::Sum, 0)] {
        let of_level = rows.extract_if(|key, _| key.level() == level);
        let mut ranked = Vec::from_iter(of_level.map(|(key, counts)| {
            (counts.largest_share_of(&totals[key.kind() as usize]), (key, counts))
        }));
        ranked.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
        for (_, (key, counts)) in ranked {
            if key.bytes() + reserved_bytes <= bytes_left {
                bytes_left -= key.bytes();
                kept.push((key, counts));
            } else {
                *rows.entry(key.parent()).or_default() += counts;
            }
        }
    }
    kept.extend(rows);
    kept
}
