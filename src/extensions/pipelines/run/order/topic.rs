//! Divides one topic into windows of offsets, within which each key's records can be put in order
//! for a sink that keeps one row for each key.
//!
//! A record is *displaced* if it is outside the partition that its key hashes to, as after an
//! addition of partitions. A key has *moved* if it is in several partitions. A *scan* reads a
//! window ahead of the sink to find such keys. It sets a *gate* where a record must wait for an
//! earlier one in another partition. It marks a record as *obsolete*, to be dropped, if the sink
//! already has a later one.
//!
//! An *instance* is one process of the pipeline, and a *position* is the offset up to which the
//! sink has a partition's records. A *period* is the range of records between two additions of
//! partitions.

use super::super::forks::unless_transient;
use super::super::partition_additions::{LayoutPeriod, PartitionAdditions, PartitionOffsets};
use super::gates::NO_LIMIT;
use super::moves::{MovedKeyOrder, Rules};
use super::scan::{self, KeyHashScan, Scanner};
use crate::connector::Sink;
use crate::error::Error;
use crate::pipeline::MovedKeys;
use crate::record::Record;
use crate::run::task::best_effort;
use futures::future::join_all;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::Cluster;
use purlin_client_core::consumer::{Isolation, Lookup, OffsetQuery, list_offsets};
use purlin_client_core::partitioner::Partitioner;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// How long windows are scanned after an addition of partitions, or a displaced record. It is twice
/// the time after which Kafka's producers refresh their metadata.
const SCAN_DURATION: Duration = Duration::from_secs(600);

/// How many offsets at the front of each partition are hashed before a window opens without a scan.
const PROBE_OFFSETS: i64 = 1_000;

/// The shortest time between two queries of the logs, or of the offsets of other instances.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest wait at a gate before the window is given up for a new one. The gate may never open
/// in this window, because the record that it waits for may lie beyond the window's end.
const GATE_WAIT: Duration = Duration::from_secs(5);

/// The time between two warnings that the sink waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// What the reader may read now.
struct Window {
    ends: Vec<Offset>,
    /// The partition count when its records were produced.
    count: usize,
    /// The moved keys that the window's scan has found. It is `None` if there was no scan.
    moves: Option<MovedKeyOrder>,
    /// The window is given up if no position advances for this long.
    gate_wait: Duration,
}

/// A window whose scan waits for open transactions.
struct PendingWindow {
    period: LayoutPeriod,
    ends: Vec<Offset>,
    /// Where the scan ends. The leaders report `ends` at slightly different times, so a record
    /// below `ends` may have an earlier one beyond the end of another partition. These offsets are
    /// requested afterwards, so that the scan sees that earlier record too.
    scan_ends: Vec<Offset>,
}

/// Decides how far each partition of one topic may be read, so that every key's records reach the
/// sink in order.
pub(super) struct TopicOrder {
    /// The source's setting `moved_keys`, which says what to do about moved keys.
    policy: MovedKeys,
    partition_additions: PartitionAdditions,
    /// The partitioner that fits the topic's records best so far.
    partitioner: Partitioner,
    /// The position in each partition, including those of other instances. It is `None` where an
    /// instance has yet to store its offset.
    positions: Vec<Option<Offset>>,
    window: Option<Window>,
    pending_window: Option<PendingWindow>,
    /// Whether the next window is scanned in any case.
    must_scan: bool,
    /// Until this time, every window after the last addition of partitions is scanned.
    scan_until: Instant,
    /// The records that the sink has applied below these offsets are known to precede all unread
    /// records, so a scan need not look further back.
    ordered_below: Option<Vec<Offset>>,
    /// The earliest time for the next query of the logs, or of the offsets of other instances.
    next_poll: Instant,
    /// When a position last changed, or the last window was opened.
    position_changed_at: Instant,
    /// The earliest time for the next warning.
    warning_due: Instant,
}

impl TopicOrder {
    pub(super) async fn open(
        cluster: &Cluster,
        topic: &str,
        count: usize,
        policy: MovedKeys,
    ) -> Result<Self, Error> {
        let partition_additions = PartitionAdditions::load(cluster, topic, count).await?;
        let age = partition_additions.last_at().map_or(SCAN_DURATION, |at| {
            Duration::from_millis(SystemClock.now().0.saturating_sub(at.0).max(0).unsigned_abs())
        });
        let now = Instant::now();
        Ok(Self {
            policy,
            partition_additions,
            partitioner: Partitioner::default(),
            positions: vec![None; count],
            window: None,
            pending_window: None,
            must_scan: false,
            scan_until: now + SCAN_DURATION.saturating_sub(age),
            ordered_below: None,
            next_poll: now,
            position_changed_at: now,
            warning_due: now,
        })
    }

    pub(super) fn next_poll(&self) -> Instant {
        self.next_poll
    }

    /// The first offset of a partition that must not be read yet.
    pub(super) fn limit(&self, index: usize) -> Offset {
        let position = self.positions[index].unwrap_or_default();
        let Some(window) = &self.window else { return position };
        let gate =
            window.moves.as_ref().map(|moves| moves.gates.limit(index, &self.positions_or_zero()));
        window.ends[index].min(gate.unwrap_or(NO_LIMIT)).max(position)
    }

    /// Closes a window that was not scanned, if one of `records` is displaced. Returns whether it
    /// did.
    pub(super) fn close_window_if_displaced<'a>(
        &mut self,
        mut records: impl Iterator<Item = &'a Record>,
    ) -> bool {
        let closes = self.policy != MovedKeys::Ignore
            && self.window.as_ref().is_some_and(|Window { moves, count, .. }| {
                moves.is_none()
                    && records.any(|record| scan::is_displaced(record, self.partitioner, *count))
            });
        if closes {
            (self.window, self.must_scan) = (None, true);
        }
        closes
    }

    pub(super) fn has_obsolete(&self) -> bool {
        self.moves().is_some_and(MovedKeyOrder::has_obsolete)
    }

    pub(super) fn is_obsolete(&self, record: &Record) -> bool {
        let (index, offset) = scan::partition_and_offset(record);
        self.moves().is_some_and(|moves| moves.is_obsolete(index, scan::identity(record), offset))
    }

    /// Records the positions in this instance's partitions, and opens the next window if it is
    /// time.
    pub(super) async fn advance(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        sink: &mut dyn Sink,
        own_positions: &[(usize, Offset)],
    ) -> Result<(), Error> {
        own_positions.iter().for_each(|(index, offset)| self.set_position(*index, Some(*offset)));
        let is_blocked = |order: &Self, (index, at): &(usize, Offset)| order.limit(*index) <= *at;
        if Instant::now() < self.next_poll
            || !own_positions.iter().any(|own_position| is_blocked(self, own_position))
        {
            return Ok(());
        }
        self.next_poll = Instant::now() + POLL_INTERVAL;
        for index in 0..self.positions.len() {
            if own_positions.binary_search_by_key(&index, |(index, _)| *index).is_err() {
                let partition = scanner.reader.partition(&(scanner.topic.to_owned(), index as i32));
                self.set_position(index, sink.bookmark(&partition).await?.map(|at| at.offset));
            }
        }
        let is_exhausted = self.window.as_ref().is_none_or(|window| {
            own_positions.iter().all(|(index, at)| *at >= window.ends[*index])
                || self.position_changed_at.elapsed() >= window.gate_wait
        });
        if is_exhausted && own_positions.iter().all(|own_position| is_blocked(self, own_position)) {
            let began = Instant::now();
            self.window = self.next_window(scanner, own_positions).await?;
            if let Some(window) = &mut self.window {
                (window.gate_wait, self.position_changed_at) =
                    (GATE_WAIT + 4 * began.elapsed(), Instant::now());
            }
        }
        Ok(())
    }

    fn set_position(&mut self, index: usize, position: Option<Offset>) {
        if std::mem::replace(&mut self.positions[index], position) != position {
            self.position_changed_at = Instant::now();
        }
    }

    /// Returns the position in each partition, with 0 for an unknown one.
    fn positions_or_zero(&self) -> Vec<Offset> {
        self.positions.iter().map(|position| position.unwrap_or_default()).collect()
    }

    fn moves(&self) -> Option<&MovedKeyOrder> {
        self.window.as_ref()?.moves.as_ref()
    }

    /// Opens the next window. Returns `None` if the sink has to wait.
    async fn next_window(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        own_positions: &[(usize, Offset)],
    ) -> Result<Option<Window>, Error> {
        let all_bounds = self.all_bounds(scanner).await?;
        let from: Vec<Offset> = all_bounds.iter().map(|bounds| bounds.position).collect();
        if self.pending_window.is_none() {
            let period = self.partition_additions.period(&all_bounds);
            let is_before_scan_until = period.ends.is_none() && Instant::now() < self.scan_until;
            let must_scan = self.must_scan || period.is_mixed || is_before_scan_until;
            if self.policy == MovedKeys::Ignore
                || (!must_scan
                    && self.first_records_fit_partitioner(scanner, &period, &from).await?)
            {
                self.ordered_below = None;
                let ends = period.ends.unwrap_or_else(|| vec![NO_LIMIT; from.len()]);
                return Ok(Some(Window {
                    ends,
                    count: period.count,
                    moves: None,
                    gate_wait: GATE_WAIT,
                }));
            }
            self.must_scan |= !must_scan;
            self.pending_window =
                self.plan_window(scanner, period, &all_bounds, own_positions).await?;
        }
        let Some(mut pending_window) = self.pending_window.take() else { return Ok(None) };
        let stable =
            self.query_offsets(scanner, OffsetQuery::Latest, Isolation::ReadCommitted).await?;
        for (index, bounds) in all_bounds.iter().enumerate() {
            // The window is dropped if the log has lost some of its records. It stays pending if an
            // open transaction hides records that the scan needs.
            if bounds.end.is_some_and(|end| end < pending_window.ends[index]) {
                return Ok(None);
            }
            pending_window.scan_ends[index] = pending_window.scan_ends[index].max(from[index]);
            if stable[index].unwrap_or_default().max(from[index]) < pending_window.scan_ends[index]
            {
                self.warn_of_wait(scanner.topic, index, "has an open transaction, or no leader");
                self.pending_window = Some(pending_window);
                return Ok(None);
            }
        }
        self.scan(scanner, pending_window, &from, own_positions.len() == from.len()).await
    }

    /// Returns the log start, the sink's position and the log end of each partition.
    async fn all_bounds(&self, scanner: &Scanner<'_, '_>) -> Result<Vec<PartitionOffsets>, Error> {
        let starts =
            self.query_offsets(scanner, OffsetQuery::Earliest, Isolation::ReadUncommitted).await?;
        let ends =
            self.query_offsets(scanner, OffsetQuery::Latest, Isolation::ReadUncommitted).await?;
        let bounds = |((start, end), position): ((Option<Offset>, _), Offset)| {
            let start = start.unwrap_or_default();
            PartitionOffsets { start, position: position.max(start), end }
        };
        Ok(starts.into_iter().zip(ends).zip(self.positions_or_zero()).map(bounds).collect())
    }

    /// Lists an offset of each partition. It asks each leader once, so that a leader which cannot
    /// respond holds up no other partition.
    async fn query_offsets(
        &self,
        scanner: &Scanner<'_, '_>,
        query: OffsetQuery,
        isolation: Isolation,
    ) -> Result<Vec<Option<Offset>>, Error> {
        let cluster = &**scanner.attempt.cluster;
        let topic = scanner.topic;
        let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
        let mut offsets = vec![None; self.positions.len()];
        let led_partitions = lookup.by_leader(0..offsets.len() as i32);
        let requests = led_partitions.iter().map(|(node, led_partitions)| {
            best_effort(lookup.at_leader(*node, led_partitions, query))
        });
        for response in join_all(requests).await.into_iter().flatten() {
            for (index, offset) in unless_transient(response)?.unwrap_or_default() {
                if let Some(slot) = offsets.get_mut(index as usize) {
                    *slot = unless_transient(offset)?;
                }
            }
        }
        Ok(offsets)
    }

    /// Whether the first unread records are all in the partitions that their keys hash to. It is
    /// enough to check those, because records that were placed under an earlier partition count
    /// precede the others in their partition.
    async fn first_records_fit_partitioner(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        period: &LayoutPeriod,
        from: &[Offset],
    ) -> Result<bool, Error> {
        let stable =
            self.query_offsets(scanner, OffsetQuery::Latest, Isolation::ReadCommitted).await?;
        let range = |(index, start): (usize, &Offset)| {
            let end = period.ends.as_ref().map_or(NO_LIMIT, |ends| ends[index]);
            *start..end.min(start.plus(PROBE_OFFSETS)).min(stable[index].unwrap_or_default())
        };
        let ranges: Vec<Range<Offset>> = from.iter().enumerate().map(range).collect();
        let Some(key_scan) = scanner.key_scan(&ranges, self.partitioner, period.count).await?
        else {
            return Ok(false);
        };
        let (partitioner, fits) = key_scan.best_partitioner(self.partitioner);
        self.partitioner = partitioner;
        let may_have_moved = key_scan.has_keyless && self.partition_additions.has_grown();
        Ok(fits && !may_have_moved && !key_scan.has_partial_truncation(&ranges))
    }

    /// Fixes the ends of the next window. Returns `None` if this instance has nothing to read, or
    /// if a partition cannot be scanned now.
    async fn plan_window(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        period: LayoutPeriod,
        all_bounds: &[PartitionOffsets],
        own_positions: &[(usize, Offset)],
    ) -> Result<Option<PendingWindow>, Error> {
        let end =
            |index: usize| period.ends.as_ref().map(|ends| ends[index]).or(all_bounds[index].end);
        if own_positions.iter().all(|(index, at)| end(*index).is_some_and(|end| *at >= end)) {
            return Ok(None);
        }
        let later =
            self.query_offsets(scanner, OffsetQuery::Latest, Isolation::ReadUncommitted).await?;
        // The metadata is refreshed and checked, because producers may already have used new
        // partitions that this instance does not know.
        best_effort(scanner.attempt.cluster.refresh(Some(&[scanner.topic]))).await;
        scanner.reader.check_topics()?;
        let mut ends = Vec::new();
        let mut scan_ends = Vec::new();
        for (index, later) in later.into_iter().enumerate() {
            let scan_end = if period.ends.is_some() { end(index) } else { later };
            let Some((end, scan_end)) = end(index).zip(scan_end) else {
                self.warn_of_wait(scanner.topic, index, "has no leader that can tell its end");
                return Ok(None);
            };
            if self.positions[index].is_none() && all_bounds[index].start < scan_end {
                self.warn_of_wait(scanner.topic, index, "has yet to be taken up by an instance");
                return Ok(None);
            }
            ends.push(end);
            scan_ends.push(scan_end);
        }
        Ok(Some(PendingWindow { period, ends, scan_ends }))
    }

    /// Scans a pending window from the offsets `from`, and opens it. `is_alone` says that this
    /// instance reads all partitions. Returns `None` after a shutdown.
    async fn scan(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        PendingWindow { period, ends, scan_ends }: PendingWindow,
        from: &[Offset],
        is_alone: bool,
    ) -> Result<Option<Window>, Error> {
        let up_to_ends = |starts: &[Offset]| {
            Vec::from_iter(starts.iter().zip(&scan_ends).map(|(start, end)| *start..*end))
        };
        let Some(key_scan) =
            scanner.key_scan(&up_to_ends(from), self.partitioner, period.count).await?
        else {
            return Ok(None);
        };
        let mut moves = MovedKeyOrder::default();
        // *Suspects* are keys that may have moved.
        if key_scan.has_suspects() {
            let ordered_below = self.ordered_below.as_deref().unwrap_or(&period.starts);
            let starts = look_back_starts(scanner, &key_scan, ordered_below, from).await?;
            let rules = Rules {
                partitioner: self.partitioner,
                additions: if period.follows_addition {
                    self.partition_additions.additions()
                } else {
                    &[]
                },
                count: from.len(),
                trusts_time: self.policy == MovedKeys::Continue,
            };
            match scanner.compare(&up_to_ends(&starts), from, &key_scan, rules).await? {
                Some(compared) => moves = compared,
                None => return Ok(None),
            }
        }
        if scanner
            .add_truncation_gates(&up_to_ends(from), &key_scan, &mut moves.gates)
            .await?
            .is_none()
        {
            return Ok(None);
        }
        self.check_conflicts(scanner.topic, &mut moves, from)?;
        let (partitioner, fits) = key_scan.best_partitioner(self.partitioner);
        if !fits && period.ends.is_none() {
            self.scan_until = Instant::now() + SCAN_DURATION;
        }
        (self.partitioner, self.must_scan) = (partitioner, false);
        // With several instances, the order is known only up to `from`, because another instance
        // may apply records that no scan of this one has seen.
        let ordered_below = if is_alone { ends.clone() } else { from.to_vec() };
        self.ordered_below = (!moves.has_obsolete()).then_some(ordered_below);
        Ok(Some(Window { ends, count: period.count, moves: Some(moves), gate_wait: GATE_WAIT }))
    }

    /// Fails if the order of a moved key's records cannot be determined, unless the pipeline
    /// accepts that.
    fn check_conflicts(
        &mut self,
        topic: &str,
        moves: &mut MovedKeyOrder,
        from: &[Offset],
    ) -> Result<(), Error> {
        let cause = if let Some((index, offset)) = moves.gates.deadlock(from) {
            moves.gates = Default::default();
            format!(
                "keys of topic {topic} are in several partitions, and from {topic}-{index} at offset \
                 {offset} on, their timestamps or sequences contradict the order of the partitions"
            )
        } else if let Some([first, second]) = moves.conflict {
            format!(
                "one key is in two partitions, in {topic}-{} at offset {} and in {topic}-{} at offset \
                 {}, and nothing tells which record is the later one",
                first.partition, first.offset, second.partition, second.offset
            )
        } else {
            return Ok(());
        };
        if self.policy == MovedKeys::Stop {
            return Err(Error::Fatal(format!(
                "{cause}; load the table from a topic in which each key has one partition, or set \
                 moved_keys = \"continue\" in [source] to go by the timestamps, which may leave stale rows"
            )));
        }
        if self.claim_warning_if_due() {
            purlin_base::warn!("{cause}; rows may be stale");
        }
        Ok(())
    }

    fn warn_of_wait(&mut self, topic: &str, index: usize, cause: &str) {
        if self.position_changed_at.elapsed() >= WARNING_INTERVAL && self.claim_warning_if_due() {
            purlin_base::warn!("waiting to put moved keys in order: {topic}-{index} {cause}");
        }
    }

    fn claim_warning_if_due(&mut self) -> bool {
        let is_due = Instant::now() >= self.warning_due;
        if is_due {
            self.warning_due = Instant::now() + WARNING_INTERVAL;
        }
        is_due
    }
}

/// Returns the offset in each partition at which the comparison of keys must start. It can lie
/// below `from`, because the sink may already have records that are later than the scan's displaced
/// ones.
async fn look_back_starts(
    scanner: &Scanner<'_, '_>,
    key_scan: &KeyHashScan,
    ordered_below: &[Offset],
    from: &[Offset],
) -> Result<Vec<Offset>, Error> {
    let mut starts = from.to_vec();
    let open = (0..from.len()).filter(|index| ordered_below[*index] < from[*index]);
    let open: Vec<i32> = open.map(|index| index as i32).collect();
    let Some(since_ms) = key_scan.since_ms else { return Ok(starts) };
    let query = OffsetQuery::At(TimestampMs(since_ms));
    let isolation = Isolation::ReadCommitted;
    let offsets_at_time =
        list_offsets(scanner.attempt.cluster, scanner.topic, &open, query, isolation).await?;
    for index in open {
        if let Some(offset) = offsets_at_time.get(&index).filter(|offset| **offset >= Offset::ZERO)
        {
            let index = index as usize;
            starts[index] = (*offset).clamp(ordered_below[index], from[index]);
        }
    }
    Ok(starts)
}
