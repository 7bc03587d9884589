//! Divides one topic into windows of offsets, within which each key's records can be put in order.

use super::super::forks::unless_transient;
use super::super::growths::{Era, Extent, Growths};
use super::gates::OPEN;
use super::moves::{Moves, Rules};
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
const VIGILANCE: Duration = Duration::from_secs(600);

/// How many offsets at the front of each partition are hashed before a window opens without a scan.
const PROBE_OFFSETS: i64 = 1_000;

/// The shortest time between two looks at the logs, or at the offsets of other instances.
const LOOK_GAP: Duration = Duration::from_millis(100);

/// The shortest wait at a gate before the window is given up. The awaited record may lie beyond it.
const GATE_WAIT: Duration = Duration::from_secs(5);

/// The time between two warnings that the sink waits.
const WARNING_GAP: Duration = Duration::from_secs(30);

/// What the reader may read now.
struct Window {
    ends: Vec<Offset>,
    /// The partition count of its era.
    count: usize,
    /// The moved keys that the window's scan has found. It is `None` if there was no scan.
    moves: Option<Moves>,
    gate_wait: Duration,
}

/// A window whose scan waits for open transactions.
struct Draft {
    era: Era,
    ends: Vec<Offset>,
    /// Where the scan ends. These offsets are read after `ends`, so that they include whatever was
    /// written before a record of the window.
    scan_ends: Vec<Offset>,
}

pub(super) struct TopicOrder {
    policy: MovedKeys,
    growths: Growths,
    partitioner: Partitioner,
    /// The position in each partition, including those of other instances. It is `None` where an
    /// instance has yet to store its offset.
    positions: Vec<Option<Offset>>,
    window: Option<Window>,
    draft: Option<Draft>,
    /// Whether the next window is scanned in any case.
    must_scan: bool,
    vigilant_until: Instant,
    /// What was applied below these offsets is known to precede all that is unread.
    settled: Option<Vec<Offset>>,
    next_look: Instant,
    /// When a position last moved.
    moved_at: Instant,
    warning_due: Instant,
}

impl TopicOrder {
    pub(super) async fn open(
        cluster: &Cluster,
        topic: &str,
        count: usize,
        policy: MovedKeys,
    ) -> Result<Self, Error> {
        let growths = Growths::load(cluster, topic, count).await?;
        let age = growths.last_at().map_or(VIGILANCE, |at| {
            Duration::from_millis(SystemClock.now().0.saturating_sub(at.0).max(0).unsigned_abs())
        });
        let now = Instant::now();
        Ok(Self {
            policy,
            growths,
            partitioner: Partitioner::default(),
            positions: vec![None; count],
            window: None,
            draft: None,
            must_scan: false,
            vigilant_until: now + VIGILANCE.saturating_sub(age),
            settled: None,
            next_look: now,
            moved_at: now,
            warning_due: now,
        })
    }

    pub(super) fn next_look(&self) -> Instant {
        self.next_look
    }

    /// The first offset of a partition that must not be read yet.
    pub(super) fn limit(&self, index: usize) -> Offset {
        let position = self.positions[index].unwrap_or_default();
        let Some(window) = &self.window else { return position };
        let gate = window.moves.as_ref().map(|moves| moves.gates.limit(index, &self.known()));
        window.ends[index].min(gate.unwrap_or(OPEN)).max(position)
    }

    /// Closes a window that was not scanned, if one of `records` is displaced.
    pub(super) fn closes_at<'a>(&mut self, mut records: impl Iterator<Item = &'a Record>) -> bool {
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
        self.moves().is_some_and(Moves::has_obsolete)
    }

    pub(super) fn is_obsolete(&self, record: &Record) -> bool {
        let (index, offset) = scan::partition_and_offset(record);
        self.moves().is_some_and(|moves| moves.is_obsolete(index, scan::identity(record), offset))
    }

    /// Takes up the positions in this instance's partitions, and opens the next window if it is time.
    pub(super) async fn advance(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        sink: &mut dyn Sink,
        own: &[(usize, Offset)],
    ) -> Result<(), Error> {
        own.iter().for_each(|(index, offset)| self.set_position(*index, Some(*offset)));
        let is_held = |order: &Self, (index, at): &(usize, Offset)| order.limit(*index) <= *at;
        if Instant::now() < self.next_look || !own.iter().any(|one| is_held(self, one)) {
            return Ok(());
        }
        self.next_look = Instant::now() + LOOK_GAP;
        for index in 0..self.positions.len() {
            if own.binary_search_by_key(&index, |(index, _)| *index).is_err() {
                let partition = scanner.reader.partition(&(scanner.topic.to_owned(), index as i32));
                self.set_position(index, sink.bookmark(&partition).await?.map(|at| at.offset));
            }
        }
        let is_spent = self.window.as_ref().is_none_or(|window| {
            own.iter().all(|(index, at)| *at >= window.ends[*index])
                || self.moved_at.elapsed() >= window.gate_wait
        });
        if is_spent && own.iter().all(|one| is_held(self, one)) {
            let began = Instant::now();
            self.window = self.next_window(scanner, own).await?;
            if let Some(window) = &mut self.window {
                (window.gate_wait, self.moved_at) =
                    (GATE_WAIT + 4 * began.elapsed(), Instant::now());
            }
        }
        Ok(())
    }

    fn set_position(&mut self, index: usize, position: Option<Offset>) {
        if std::mem::replace(&mut self.positions[index], position) != position {
            self.moved_at = Instant::now();
        }
    }

    fn known(&self) -> Vec<Offset> {
        self.positions.iter().map(|position| position.unwrap_or_default()).collect()
    }

    fn moves(&self) -> Option<&Moves> {
        self.window.as_ref()?.moves.as_ref()
    }

    /// Opens the next window. Returns `None` if the sink has to wait.
    async fn next_window(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        own: &[(usize, Offset)],
    ) -> Result<Option<Window>, Error> {
        let extents = self.extents(scanner).await?;
        let from: Vec<Offset> = extents.iter().map(|extent| extent.position).collect();
        if self.draft.is_none() {
            let era = self.growths.era(&extents);
            let is_vigilant = era.ends.is_none() && Instant::now() < self.vigilant_until;
            let must_scan = self.must_scan || era.is_mixed || is_vigilant;
            if self.policy == MovedKeys::Ignore
                || (!must_scan && self.probe(scanner, &era, &from).await?)
            {
                self.settled = None;
                let ends = era.ends.unwrap_or_else(|| vec![OPEN; from.len()]);
                return Ok(Some(Window {
                    ends,
                    count: era.count,
                    moves: None,
                    gate_wait: GATE_WAIT,
                }));
            }
            self.must_scan |= !must_scan;
            self.draft = self.draft(scanner, era, &extents, own).await?;
        }
        let Some(mut draft) = self.draft.take() else { return Ok(None) };
        let stable = self.look(scanner, OffsetQuery::Latest, Isolation::ReadCommitted).await?;
        for (index, extent) in extents.iter().enumerate() {
            // The log has lost records, or an open transaction hides some.
            if extent.end.is_some_and(|end| end < draft.ends[index]) {
                return Ok(None);
            }
            draft.scan_ends[index] = draft.scan_ends[index].max(from[index]);
            if stable[index].unwrap_or_default().max(from[index]) < draft.scan_ends[index] {
                self.warn_of_wait(scanner.topic, index, "has an open transaction, or no leader");
                self.draft = Some(draft);
                return Ok(None);
            }
        }
        self.scan(scanner, draft, &from, own.len() == from.len()).await
    }

    async fn extents(&self, scanner: &Scanner<'_, '_>) -> Result<Vec<Extent>, Error> {
        let starts = self.look(scanner, OffsetQuery::Earliest, Isolation::ReadUncommitted).await?;
        let ends = self.look(scanner, OffsetQuery::Latest, Isolation::ReadUncommitted).await?;
        let extent = |((start, end), position): ((Option<Offset>, _), Offset)| {
            let start = start.unwrap_or_default();
            Extent { start, position: position.max(start), end }
        };
        Ok(starts.into_iter().zip(ends).zip(self.known()).map(extent).collect())
    }

    /// Lists an offset of each partition. It asks each leader once, so that one which cannot
    /// respond holds up no other partition.
    async fn look(
        &self,
        scanner: &Scanner<'_, '_>,
        query: OffsetQuery,
        isolation: Isolation,
    ) -> Result<Vec<Option<Offset>>, Error> {
        let cluster = &**scanner.attempt.cluster;
        let topic = scanner.topic;
        let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
        let mut offsets = vec![None; self.positions.len()];
        let led = lookup.by_leader(0..offsets.len() as i32);
        let requests =
            led.iter().map(|(node, led)| best_effort(lookup.at_leader(*node, led, query)));
        for response in join_all(requests).await.into_iter().flatten() {
            for (index, offset) in unless_transient(response)?.unwrap_or_default() {
                if let Some(slot) = offsets.get_mut(index as usize) {
                    *slot = unless_transient(offset)?;
                }
            }
        }
        Ok(offsets)
    }

    /// Whether the first unread records are all in the partitions that their keys hash to. Moved
    /// keys show there, since a partition's older records come first.
    async fn probe(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        era: &Era,
        from: &[Offset],
    ) -> Result<bool, Error> {
        let stable = self.look(scanner, OffsetQuery::Latest, Isolation::ReadCommitted).await?;
        let range = |(index, start): (usize, &Offset)| {
            let end = era.ends.as_ref().map_or(OPEN, |ends| ends[index]);
            *start..end.min(start.plus(PROBE_OFFSETS)).min(stable[index].unwrap_or_default())
        };
        let ranges: Vec<Range<Offset>> = from.iter().enumerate().map(range).collect();
        let Some(key_scan) = scanner.key_scan(&ranges, self.partitioner, era.count).await? else {
            return Ok(false);
        };
        let (partitioner, fits) = key_scan.best(self.partitioner);
        self.partitioner = partitioner;
        let may_have_moved = key_scan.has_keyless && self.growths.has_grown();
        Ok(fits && !may_have_moved && !key_scan.has_partial_truncation(&ranges))
    }

    /// Fixes the ends of the next window. Returns `None` if this instance has nothing to read, or
    /// if a partition cannot be scanned now.
    async fn draft(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        era: Era,
        extents: &[Extent],
        own: &[(usize, Offset)],
    ) -> Result<Option<Draft>, Error> {
        let end = |index: usize| era.ends.as_ref().map(|ends| ends[index]).or(extents[index].end);
        if own.iter().all(|(index, at)| end(*index).is_some_and(|end| *at >= end)) {
            return Ok(None);
        }
        let later = self.look(scanner, OffsetQuery::Latest, Isolation::ReadUncommitted).await?;
        // The window's records may have been placed by a count that this attempt does not know.
        best_effort(scanner.attempt.cluster.refresh(Some(&[scanner.topic]))).await;
        scanner.reader.check_topics()?;
        let mut ends = Vec::new();
        let mut scan_ends = Vec::new();
        for (index, later) in later.into_iter().enumerate() {
            let scan_end = if era.ends.is_some() { end(index) } else { later };
            let Some((end, scan_end)) = end(index).zip(scan_end) else {
                self.warn_of_wait(scanner.topic, index, "has no leader that can tell its end");
                return Ok(None);
            };
            if self.positions[index].is_none() && extents[index].start < scan_end {
                self.warn_of_wait(scanner.topic, index, "has yet to be taken up by an instance");
                return Ok(None);
            }
            ends.push(end);
            scan_ends.push(scan_end);
        }
        Ok(Some(Draft { era, ends, scan_ends }))
    }

    async fn scan(
        &mut self,
        scanner: &mut Scanner<'_, '_>,
        Draft { era, ends, scan_ends }: Draft,
        from: &[Offset],
        is_alone: bool,
    ) -> Result<Option<Window>, Error> {
        let up_to_ends = |starts: &[Offset]| {
            Vec::from_iter(starts.iter().zip(&scan_ends).map(|(start, end)| *start..*end))
        };
        let Some(key_scan) =
            scanner.key_scan(&up_to_ends(from), self.partitioner, era.count).await?
        else {
            return Ok(None);
        };
        let mut moves = Moves::default();
        if key_scan.has_suspects() {
            let settled = self.settled.as_deref().unwrap_or(&era.starts);
            let starts = look_back(scanner, &key_scan, settled, from).await?;
            let rules = Rules {
                partitioner: self.partitioner,
                additions: if era.follows_addition { self.growths.additions() } else { &[] },
                count: from.len(),
                trusts_time: self.policy == MovedKeys::Continue,
            };
            match scanner.compare(&up_to_ends(&starts), from, &key_scan, rules).await? {
                Some(found) => moves = found,
                None => return Ok(None),
            }
        }
        if scanner
            .follow_truncations(&up_to_ends(from), &key_scan, &mut moves.gates)
            .await?
            .is_none()
        {
            return Ok(None);
        }
        self.settle(scanner.topic, &mut moves, from)?;
        let (partitioner, fits) = key_scan.best(self.partitioner);
        if !fits && era.ends.is_none() {
            self.vigilant_until = Instant::now() + VIGILANCE;
        }
        (self.partitioner, self.must_scan) = (partitioner, false);
        // Another instance may apply records that no scan of this one has seen.
        let settled = if is_alone { ends.clone() } else { from.to_vec() };
        self.settled = (!moves.has_obsolete()).then_some(settled);
        Ok(Some(Window { ends, count: era.count, moves: Some(moves), gate_wait: GATE_WAIT }))
    }

    /// Fails if the moves leave the order of a key open, unless the pipeline accepts that.
    fn settle(&mut self, topic: &str, moves: &mut Moves, from: &[Offset]) -> Result<(), Error> {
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
        if self.may_warn() {
            purlin_base::warn!("{cause}; rows may be stale");
        }
        Ok(())
    }

    fn warn_of_wait(&mut self, topic: &str, index: usize, cause: &str) {
        if self.moved_at.elapsed() >= WARNING_GAP && self.may_warn() {
            purlin_base::warn!("waiting to put moved keys in order: {topic}-{index} {cause}");
        }
    }

    fn may_warn(&mut self) -> bool {
        let is_due = Instant::now() >= self.warning_due;
        if is_due {
            self.warning_due = Instant::now() + WARNING_GAP;
        }
        is_due
    }
}

/// Where applied records begin that may be later than the scan's displaced ones.
async fn look_back(
    scanner: &Scanner<'_, '_>,
    key_scan: &KeyHashScan,
    settled: &[Offset],
    from: &[Offset],
) -> Result<Vec<Offset>, Error> {
    let mut starts = from.to_vec();
    let open = (0..from.len()).filter(|index| settled[*index] < from[*index]);
    let open: Vec<i32> = open.map(|index| index as i32).collect();
    let Some(since_ms) = key_scan.since_ms else { return Ok(starts) };
    let query = OffsetQuery::At(TimestampMs(since_ms));
    let isolation = Isolation::ReadCommitted;
    let found =
        list_offsets(scanner.attempt.cluster, scanner.topic, &open, query, isolation).await?;
    for index in open {
        if let Some(offset) = found.get(&index).filter(|offset| **offset >= Offset::ZERO) {
            let index = index as usize;
            starts[index] = (*offset).clamp(settled[index], from[index]);
        }
    }
    Ok(starts)
}
