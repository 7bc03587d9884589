//! The stored events, their records, and the answer to a query.
//!
//! Events fall into classes, each with its own bound, so that a storm of one class discards nothing
//! of another. Only a newer event of its class discards an event, and time never does.

use super::draft::{Draft, Occurrence};
use crate::state::codec::{self, CodecError};
use crate::state::record_format::{RecordChange, VERSION};
use purlin_admin_api::events::{Actor, EVENTS_MAX, Page, Query, Subject, SubjectKind, kind};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::TimestampMs;
use rpds::RedBlackTreeMapSync;
use std::sync::Arc;

/// The first byte of the key of every record of the history.
pub(in crate::state) const KEY: u8 = b'E';

/// The events of the Raft entry at an index are numbered from that index times this.
const SEQUENCES_PER_ENTRY: u64 = 1_000;

/// The most events of a class other than [`Class::Partitions`].
const CLASS_EVENTS_MAX: usize = 1_000;
/// The most events about partitions, of which one failure causes many.
const PARTITION_EVENTS_MAX: usize = 4_000;
/// A class may take this many encoded bytes for each event that it may hold.
const BYTES_PER_EVENT: usize = 512;

/// Events that share a bound. The numbers are part of the records' keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Settings = 0,
    /// The settings that the cluster changes by itself, for example as a mirror's copy.
    OwnSettings = 1,
    Access = 2,
    Schemas = 3,
    Topics = 4,
    Records = 5,
    Groups = 6,
    Transactions = 7,
    Nodes = 8,
    Partitions = 9,
}

const CLASS_COUNT: usize = 10;

impl Class {
    fn of(kind: &str, is_by_user: bool) -> Self {
        match kind {
            kind::CONFIG_CHANGED | kind::QUOTA_CHANGED | kind::MIRROR_CHANGED => match is_by_user {
                true => Self::Settings,
                false => Self::OwnSettings,
            },
            kind::VERSION_CHANGED => Self::Settings,
            kind::ACL_ADDED | kind::ACL_REMOVED | kind::USER_CHANGED | kind::USER_DELETED => {
                Self::Access
            }
            kind::SCHEMA_CHANGED => Self::Schemas,
            kind::TOPIC_CREATED | kind::TOPIC_DELETED | kind::PARTITIONS_ADDED => Self::Topics,
            kind::RECORDS_DELETED => Self::Records,
            kind::OFFSETS_RESET | kind::OFFSETS_DELETED | kind::GROUP_DELETED => Self::Groups,
            kind::TRANSACTION_TIMED_OUT | kind::TRANSACTION_ABORTED => Self::Transactions,
            kind::LEADER_CHANGED
            | kind::ISR_SHRUNK
            | kind::ISR_EXPANDED
            | kind::REASSIGNMENT_STARTED
            | kind::REASSIGNMENT_FINISHED
            | kind::REASSIGNMENT_CANCELLED => Self::Partitions,
            // Unclean elections are kept here, so that ordinary ones do not discard them.
            _ => Self::Nodes,
        }
    }

    fn of_event(occurrence: &Occurrence) -> Self {
        Self::of(&occurrence.draft.kind, matches!(occurrence.actor, Actor::User { .. }))
    }

    fn events_max(self) -> usize {
        if self == Self::Partitions { PARTITION_EVENTS_MAX } else { CLASS_EVENTS_MAX }
    }
}

/// The events of one class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Ring {
    events: RedBlackTreeMapSync<u64, Occurrence>,
    /// The encoded size of `events`.
    bytes: usize,
    /// The latest time of any discarded event.
    discarded_until: Option<TimestampMs>,
}

impl Ring {
    fn insert(&mut self, sequence: u64, occurrence: Occurrence) {
        self.bytes += codec::encoded_bytes(&occurrence);
        self.events.insert_mut(sequence, occurrence);
    }

    fn last_sequence(&self) -> u64 {
        self.events.last().map_or(0, |(sequence, _)| *sequence)
    }

    /// Discards the oldest events beyond the bounds. The newest always stays.
    fn trim(&mut self, events_max: usize) {
        while self.events.size() > events_max
            || (self.bytes > events_max * BYTES_PER_EVENT && self.events.size() > 1)
        {
            let Some((&sequence, oldest)) = self.events.first() else { return };
            self.bytes -= codec::encoded_bytes(oldest);
            self.discarded_until = self.discarded_until.max(Some(oldest.time));
            self.events.remove_mut(&sequence);
        }
    }
}

/// The newest events of each class. A clone shares them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct History(Option<Arc<[Ring; CLASS_COUNT]>>);

impl History {
    fn rings(&self) -> &[Ring] {
        self.0.as_deref().map_or(&[], |rings| rings.as_slice())
    }

    fn rings_mut(&mut self) -> &mut [Ring; CLASS_COUNT] {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    /// The sequence number of the newest event, or 0.
    pub(crate) fn latest(&self) -> u64 {
        self.rings().iter().map(Ring::last_sequence).max().unwrap_or(0)
    }

    /// Adds an event of the Raft entry at `index`.
    pub(super) fn add(&mut self, index: u64, occurrence: Occurrence) {
        let sequence = index.saturating_mul(SEQUENCES_PER_ENTRY).max(self.latest() + 1);
        let class = Class::of_event(&occurrence);
        let ring = &mut self.rings_mut()[class as usize];
        ring.insert(sequence, occurrence);
        ring.trim(class.events_max());
    }

    pub(super) fn contains(&self, occurrence: &Occurrence) -> bool {
        let ring = self.rings().get(Class::of_event(occurrence) as usize);
        ring.is_some_and(|ring| ring.events.values().any(|stored| stored == occurrence))
    }

    /// The events after a sequence number, oldest first.
    pub(crate) fn after(&self, sequence: u64) -> Vec<(u64, &Occurrence)> {
        let first = sequence.saturating_add(1);
        let events = self.rings().iter().flat_map(|ring| ring.events.range(first..));
        let mut events: Vec<_> = events.map(|(sequence, event)| (*sequence, event)).collect();
        events.sort_dyn_by(|left, right| left.0.cmp(&right.0));
        events
    }

    /// Answers a query with the events for which `may_see` holds.
    #[must_use]
    pub fn page(&self, query: &Query, may_see: &dyn Fn(&Draft) -> bool) -> Page {
        let mut candidates = self.after(query.after.unwrap_or(0));
        let wants_newest = query.after.is_none();
        if wants_newest {
            candidates.reverse();
        }
        let mut found = candidates.into_iter().filter(|(sequence, event)| {
            query.before.is_none_or(|before| *sequence < before)
                && is_match(query, event)
                && may_see(&event.draft)
        });
        let listed = found.by_ref().take(query.limit.min(EVENTS_MAX));
        let mut events: Vec<_> = listed.map(|(sequence, event)| event.to_event(sequence)).collect();
        if wants_newest {
            events.reverse();
        }
        Page {
            events,
            has_more: found.next().is_some(),
            latest: self.latest(),
            complete_since: self.complete_since(&query.kinds),
            ..Page::default()
        }
    }

    /// The time from which no event of these kinds was discarded. No kinds stand for all.
    fn complete_since(&self, kinds: &[String]) -> Option<TimestampMs> {
        let holds = |class: usize, kind: &str| {
            [true, false].iter().any(|is_by_user| Class::of(kind, *is_by_user) as usize == class)
        };
        let asked = (self.rings().iter().enumerate())
            .filter(|(class, _)| kinds.is_empty() || kinds.iter().any(|kind| holds(*class, kind)));
        let discarded_until = asked.filter_map(|(_, ring)| ring.discarded_until).max()?;
        Some(TimestampMs(discarded_until.0.saturating_add(1)))
    }

    /// The records that differ from those of `earlier`, from which this history has grown. The cost
    /// is in proportion to their number.
    pub(in crate::state) fn changes_since(&self, earlier: &Self) -> Vec<RecordChange> {
        let mut changes = Vec::new();
        let empty = Ring::default();
        for (class, new) in (0u8..).zip(self.rings()) {
            let old = earlier.rings().get(usize::from(class)).unwrap_or(&empty);
            let key = |sequence: &u64| [&[KEY, class][..], &sequence.to_be_bytes()].concat();
            let value = |event: &Occurrence| Some(codec::encode(VERSION, event));
            let is_gone = |sequence: &u64| !new.events.contains_key(sequence);
            for (sequence, event) in old.events.iter().take_while(|(number, _)| is_gone(number)) {
                changes.push(RecordChange {
                    key: key(sequence),
                    before: value(event),
                    after: None,
                });
            }
            for (sequence, event) in new.events.range(old.last_sequence() + 1..) {
                changes.push(RecordChange {
                    key: key(sequence),
                    before: None,
                    after: value(event),
                });
            }
            if old.discarded_until != new.discarded_until {
                let [before, after] = [old, new]
                    .map(|ring| ring.discarded_until.map(|time| codec::encode(VERSION, &time)));
                changes.push(RecordChange { key: vec![KEY, class], before, after });
            }
        }
        changes
    }

    /// Adds one stored record. `key` lacks its first byte.
    pub(in crate::state) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), CodecError> {
        let malformed = || CodecError::Malformed("the key is not that of an event".to_owned());
        let (class, sequence) = key.split_first().ok_or_else(malformed)?;
        let ring = self.rings_mut().get_mut(usize::from(*class)).ok_or_else(malformed)?;
        if sequence.is_empty() {
            ring.discarded_until = Some(codec::decode(VERSION, value)?);
        } else {
            let sequence = u64::from_be_bytes(sequence.try_into().map_err(|_| malformed())?);
            ring.insert(sequence, codec::decode(VERSION, value)?);
        }
        Ok(())
    }
}

fn is_match(query: &Query, event: &Occurrence) -> bool {
    let is_by = |user: &String| {
        matches!(&event.actor, Actor::User { name, .. }
            if name == user || user.strip_prefix("User:") == Some(name.as_str()))
    };
    query.since.is_none_or(|since| event.time >= since)
        && query.until.is_none_or(|until| event.time <= until)
        && (query.kinds.is_empty() || query.kinds.contains(&event.draft.kind))
        && query.subject.as_ref().is_none_or(|subject| concerns(&event.draft, subject))
        && query.user.as_ref().is_none_or(is_by)
}

fn concerns(draft: &Draft, subject: &Subject) -> bool {
    let may_be_about_topic = draft.summarises_topics || draft.topic.as_ref() == Some(&subject.name);
    draft.subject == *subject || (subject.kind == SubjectKind::Topic && may_be_about_topic)
}
