//! Orders the records of a key that is in several partitions, for a sink that keeps one row for
//! each key. The module does no I/O.
//!
//! A *sequence* is a change event's position in its database's stream of changes. The *recorded
//! ends* are the end offsets that the partitions had at each addition of partitions. A record is
//! *obsolete* if the sink already has a later record of its key.
//!
//! The first rule that applies decides which of two records is the earlier one:
//!
//! 1. Their sequences, if both are events of one stream.
//! 2. The recorded ends, if one record was written before an addition and the other after it.
//! 3. Their timestamps, and then the partition count that placed them. This rule applies only if
//!    the timestamps are likely to come from one writer's clock, as shown by a recorded addition of
//!    partitions, or a change event.

use super::gates::Gates;
use crate::events::Sequence;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::Offset;
use purlin_client_core::partitioner::Partitioner;
use std::cmp::Ordering;
use std::collections::HashMap;

/// The memory limit for the keys of one pass over the records. The same limit applies separately to
/// the keys with obsolete records.
const KEYS_BYTES_MAX: usize = 32 << 20;

/// A record's key, and its source table, since tables may share a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    pub(super) table: Box<[u8]>,
    /// `None` for the events of a table without a key, which are all in one order.
    pub(super) key: Option<Box<[u8]>>,
}

impl Identity {
    fn bytes(&self) -> usize {
        2 * size_of::<Self>() + self.table.len() + self.key.as_ref().map_or(0, |key| key.len())
    }
}

/// The facts about one record by which it is ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordOrderInfo {
    pub(super) partition: usize,
    pub(super) offset: Offset,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) sequence: Option<Sequence>,
    /// Whether the record deletes its key's row.
    pub(super) deletes: bool,
}

impl RecordOrderInfo {
    /// Whether this record follows `other`, by their sequences or else their timestamps.
    pub(super) fn follows(self, other: Self) -> bool {
        let by_sequence = self.sequence.zip(other.sequence).and_then(|(a, b)| a.order(b));
        by_sequence.unwrap_or_else(|| self.timestamp_ms.cmp(&other.timestamp_ms)).is_gt()
    }
}

/// A key's records in one partition.
#[derive(Debug, Clone, Copy)]
struct Run {
    /// The first of these records that the sink has yet to apply.
    first_unapplied: Option<RecordOrderInfo>,
    /// The latest of these records.
    last: RecordOrderInfo,
}

/// The runs of each key.
#[derive(Default)]
pub(super) struct Runs {
    by_key: HashMap<Identity, Vec<Run>>,
    /// The estimated memory of `by_key`.
    bytes: usize,
}

impl Runs {
    /// Adds a record to its key's run. The records of one partition must come in order.
    pub(super) fn add(&mut self, key: Identity, mut order_info: RecordOrderInfo, is_applied: bool) {
        let key_bytes = key.bytes();
        let runs = self.by_key.entry(key).or_insert_with(|| {
            self.bytes += key_bytes;
            Vec::with_capacity(1)
        });
        match runs.iter_mut().find(|run| run.last.partition == order_info.partition) {
            Some(run) => {
                // A tombstone inherits the sequence of the delete event that precedes it.
                if order_info.deletes && run.last.deletes {
                    order_info.sequence = order_info.sequence.or(run.last.sequence);
                }
                run.first_unapplied = run.first_unapplied.or((!is_applied).then_some(order_info));
                run.last = order_info;
            }
            None => {
                self.bytes += size_of::<Run>();
                runs.reserve_exact(1);
                runs.push(Run {
                    first_unapplied: (!is_applied).then_some(order_info),
                    last: order_info,
                });
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > KEYS_BYTES_MAX
    }
}

/// What is known about how a topic's records were placed.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) partitioner: Partitioner,
    /// The recorded ends of each addition. The list is empty unless an addition explains why keys
    /// have moved.
    pub(super) additions: &'a [Vec<Offset>],
    /// The partitions that the topic has now.
    pub(super) count: usize,
    /// Whether timestamps may decide even without a recorded addition or a change event.
    pub(super) trusts_time: bool,
}

impl Rules<'_> {
    /// Finds the latest of the topic's partition counts under which `key` hashes to `partition`.
    /// Returns how many additions it took to reach that count.
    fn placing_count_index(&self, key: &Identity, partition: usize) -> Option<usize> {
        let fits = |added: &usize| {
            let count = self.additions.get(*added).map_or(self.count, Vec::len);
            let hashed_partition = self.partitioner.by_key(key.key.as_deref(), count);
            hashed_partition
                .is_some_and(|hashed_partition| hashed_partition.0 as usize == partition)
        };
        (0..=self.additions.len()).rfind(fits)
    }

    /// How many additions of partitions came before the record, according to the recorded ends.
    fn additions_before(&self, record: RecordOrderInfo) -> usize {
        let is_beyond = |ends: &&Vec<Offset>| {
            ends.get(record.partition).is_none_or(|end| record.offset >= *end)
        };
        self.additions.iter().take_while(is_beyond).count()
    }

    /// Orders two records of a key, if a rule applies. The partition count breaks a tie only if
    /// `are_both_unapplied`. Otherwise a tie keeps the order of arrival.
    fn order(
        &self,
        key: &Identity,
        [a, b]: [RecordOrderInfo; 2],
        are_both_unapplied: bool,
    ) -> Option<Ordering> {
        let decided = |order: Ordering| Some(order).filter(|order| order.is_ne());
        let by_sequence = a.sequence.zip(b.sequence).and_then(|(a, b)| a.order(b));
        let layouts = self
            .placing_count_index(key, a.partition)
            .zip(self.placing_count_index(key, b.partition));
        let by_layout = layouts.and_then(|(a, b)| decided(a.cmp(&b)));
        // A mirror copies its source's recorded ends. If it fails over before it has copied the
        // records up to such an end, new records get offsets below that end. So the ends are
        // ignored if the partition counts that placed the two records give the opposite order.
        let by_ends = decided(self.additions_before(a).cmp(&self.additions_before(b)))
            .filter(|order| by_layout != Some(order.reverse()));
        let by_time = a.timestamp_ms.zip(b.timestamp_ms).and_then(|(a, b)| decided(a.cmp(&b)));
        let trusts_time =
            self.trusts_time || !self.additions.is_empty() || a.sequence.or(b.sequence).is_some();
        let by_time = by_time.or(by_layout.filter(|_| are_both_unapplied)).filter(|_| trusts_time);
        by_sequence.or(by_ends).or(by_time)
    }
}

/// How to read so that each key's records keep their order.
#[derive(Debug, Default)]
pub(super) struct MovedKeyOrder {
    /// The records that must wait for records of other partitions.
    pub(super) gates: Gates,
    /// For a partition and a key: the offset up to which the key's records in that partition are
    /// obsolete.
    obsolete: HashMap<(usize, Identity), Offset>,
    obsolete_bytes: usize,
    /// Two records of one key that cannot be applied in a known order.
    pub(super) conflict: Option<[RecordOrderInfo; 2]>,
}

impl MovedKeyOrder {
    /// Compares each key's runs in different partitions. It notes the records that must wait, are
    /// obsolete or conflict.
    pub(super) fn extend(&mut self, runs: Runs, rules: Rules<'_>) {
        for (key, runs) in runs.by_key {
            for (index, first) in runs.iter().enumerate() {
                for second in &runs[index + 1..] {
                    self.add(&key, [*first, *second], rules);
                }
            }
        }
    }

    pub(super) fn has_obsolete(&self) -> bool {
        !self.obsolete.is_empty()
    }

    pub(super) fn is_obsolete(&self, partition: usize, key: Identity, offset: Offset) -> bool {
        self.obsolete.get(&(partition, key)).is_some_and(|last| offset <= *last)
    }

    /// Orders two runs of one key. The later run waits for the earlier one. If the sink already has
    /// the later run, the earlier one is obsolete.
    fn add(&mut self, key: &Identity, [a, b]: [Run; 2], rules: Rules<'_>) {
        let are_both_unapplied = a.first_unapplied.is_some() && b.first_unapplied.is_some();
        let (earlier, later) = match rules.order(key, [a.last, b.last], are_both_unapplied) {
            Some(Ordering::Less) => (a, b),
            Some(_) => (b, a),
            None => {
                let is_late = |late: Run, applied: Run| {
                    late.first_unapplied.is_some()
                        && late.last.timestamp_ms < applied.last.timestamp_ms
                };
                let are_alike = a.last.deletes && b.last.deletes;
                if !are_alike && (are_both_unapplied || is_late(a, b) || is_late(b, a)) {
                    self.note_conflict([a.last, b.last]);
                }
                return;
            }
        };
        let partition = earlier.last.partition;
        let last = earlier.last.offset;
        match (earlier.first_unapplied, later.first_unapplied) {
            (None, _) => {}
            (Some(_), Some(first)) => {
                // The later run's first unapplied record normally waits for the earlier run. If it
                // does not follow the earlier run's last record, as after a connector has repeated
                // events, only the later run's last record waits.
                let follows = rules.order(key, [earlier.last, first], true) == Some(Ordering::Less);
                let waiting = if follows { first } else { later.last };
                self.gates.add(waiting.partition, waiting.offset, partition, last.next());
            }
            (Some(_), None) if self.obsolete_bytes > KEYS_BYTES_MAX => {
                self.note_conflict([earlier.last, later.last]);
            }
            (Some(_), None) => {
                self.obsolete_bytes += key.bytes();
                self.obsolete.insert((partition, key.clone()), last);
            }
        }
    }

    /// Records a conflict. The one with the lowest partitions and offsets is kept, so that the
    /// report does not depend on the order of the hash map.
    fn note_conflict(&mut self, mut records: [RecordOrderInfo; 2]) {
        records.sort_dyn_by_key(|record| record.partition);
        let positions_of = |records: &[RecordOrderInfo; 2]| {
            records.map(|record| (record.partition, record.offset))
        };
        if self.conflict.is_none_or(|known| positions_of(&records) < positions_of(&known)) {
            self.conflict = Some(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::gates::NO_LIMIT;
    use super::*;

    /// The Java client puts this key into partition 0 of 1, and into partition 1 of 2.
    fn key() -> Identity {
        Identity { table: Box::default(), key: Some(b"abc"[..].into()) }
    }

    /// From `PARTITION OFFSET TIME SEQUENCE FLAGS`, with `a` for applied and `d` for a deletion.
    fn outcome(ends: &[i64], records: &str) -> String {
        let mut runs = Runs::default();
        for text in records.split(", ") {
            let words: Vec<&str> = text.split(' ').collect();
            let number = |index: usize| words[index].parse::<i64>().ok();
            let has = |flag| words.get(4).is_some_and(|flags| flags.contains(flag));
            let order_info = RecordOrderInfo {
                partition: number(0).expect(text) as usize,
                offset: Offset(number(1).expect(text)),
                timestamp_ms: number(2),
                sequence: number(3).map(|lsn| Sequence::Purlin(0, lsn as u64, 0)),
                deletes: has('d'),
            };
            runs.add(key(), order_info, has('a'));
        }
        let additions = Vec::from_iter(ends.iter().map(|end| vec![Offset(*end)]));
        let partitioner = Partitioner::Murmur2;
        let mut moves = MovedKeyOrder::default();
        moves.extend(
            runs,
            Rules { partitioner, additions: &additions, count: 2, trusts_time: false },
        );
        let mut found = Vec::from_iter(moves.conflict.map(|_| "conflict".to_owned()));
        for partition in 0..2 {
            let limit = moves.gates.limit(partition, &[Offset::ZERO; 2]);
            found.extend((limit != NO_LIMIT).then(|| format!("{partition} waits at {limit}")));
            let is_obsolete = moves.is_obsolete(partition, key(), Offset::ZERO);
            found.extend(is_obsolete.then(|| format!("{partition} is obsolete")));
        }
        found.join(", ")
    }

    #[test]
    fn without_recorded_ends_only_events_are_ordered() {
        for (records, expected) in [
            ("0 7 9 1, 1 3 1 2, 1 4 1 3", "1 waits at 3"),
            ("0 7 1 2, 1 3 9 1", "0 waits at 7"),
            ("0 7 1 2, 1 3 2 1, 1 4 2 2, 1 5 2 3", "1 waits at 5"),
            ("0 7 9 1, 1 3 1 2 d, 1 4 1 - d", "1 waits at 3"),
            ("0 7 1 1, 1 4 2 - d", "1 waits at 4"),
            ("0 7 1 1, 1 3 1 2 a", "0 is obsolete"),
            ("0 7 1 -, 1 3 2 -", "conflict"),
            ("0 7 1 -, 1 3 2 - a", "conflict"),
            // A sink that had caught up, and a row that is gone in either order.
            ("0 7 1 - a, 1 3 1 -", ""),
            ("0 7 1 - d, 1 3 1 - d", ""),
        ] {
            assert_eq!(outcome(&[], records), expected, "{records}");
        }
    }

    #[test]
    fn recorded_ends_outrank_time_which_orders_a_stale_producer() {
        for (records, expected) in [
            ("0 4 9 -, 1 3 1 -", "1 waits at 3"),
            ("0 4 9 -, 1 3 1 - a", "0 is obsolete"),
            ("0 7 1 -, 1 3 2 -", "1 waits at 3"),
            ("0 7 1 -, 1 3 1 -", "1 waits at 3"),
            ("0 7 3 -, 1 3 2 -", "0 waits at 7"),
            ("0 7 1 -, 1 3 2 - a", "0 is obsolete"),
            ("0 7 2 -, 1 3 2 - a", ""),
        ] {
            assert_eq!(outcome(&[5], records), expected, "{records}");
        }
    }
}
