//! What the bucket knows of earlier times: its restore points and retired heads.
//!
//! A restore with `--at` and `--list` read this history. A *restore point* has the offsets of all
//! saved partitions as of one moment. A *head* is an object that says what one partition has
//! uploaded, and a *retired* head is one that was kept from before a deletion. A *snapshot* is a
//! copy of an untiered topic's records in the bucket. A topic's *state* is its entry in one restore
//! point, and its *facts* are its description there. A point's *cut* is its offsets.

use super::Tier;
use super::catalog::Catalog;
use super::history::Discontinuity;
use super::parts::read_point;
use super::point::{CutTime, Point, PointTopic};
use crate::{Error, Meter, TopicFilter};
use futures::{StreamExt as _, stream};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::tier::Head;
use purlin_base::types::{ClusterId, PartitionId, TimestampMs, TopicId};
use purlin_client_core::bulk::{CONCURRENCY, concurrently};
use purlin_remote::Store;
use purlin_remote::heads::RetiredHead;
use std::collections::BTreeMap;

/// How long a restore point's uploads are assumed to take at most. An old release (497593f) records
/// a snapshot as replaced only when the next point's uploads have ended. That time can therefore be
/// this much later than the next point itself.
const UPLOAD_MS: i64 = 120_000;

/// One topic in one restore point.
#[derive(Debug)]
pub(super) struct TopicAtPoint {
    /// When the topic's offsets were read.
    pub(super) moment: CutTime,
    pub(super) topic: PointTopic,
    /// Whether later restore points may have other records at the same offsets, as when they were
    /// saved by a clone of the cluster that has diverged.
    pub(super) ends_history: bool,
    /// Whether an old release wrote this point. Such a release recorded neither topic deletions nor
    /// the gaps that compaction left in uploads.
    pub(super) is_legacy: bool,
}

impl TopicAtPoint {
    /// Whether everything that this state shows, deletions included, had happened by `at`.
    pub(super) fn precedes(&self, at: TimestampMs) -> bool {
        self.moment.cut_ms <= at && self.topic.raised_ms.is_none_or(|raised_ms| raised_ms <= at)
    }
}

/// The restore points of each topic, and the retired heads of each partition. Every list is oldest
/// first.
#[derive(Debug, Default)]
pub(super) struct BucketHistory {
    states: BTreeMap<TopicId, Vec<TopicAtPoint>>,
    retired: BTreeMap<PartitionId, Vec<RetiredHead>>,
}

impl BucketHistory {
    /// Reads the restore points and retired heads. The caller must read the current heads before
    /// this call. In the opposite order, a head that is retired between the two reads would be in
    /// neither result.
    pub(super) async fn read(
        tier: &Tier,
        cluster: ClusterId,
        catalog: Option<&Catalog>,
        filter: &TopicFilter,
        meter: &Meter<'_>,
    ) -> Result<Self, Error> {
        let mut past = Self::default();
        let retired = RetiredHead::list(&tier.store, &format!("{cluster}/retired")).await;
        for head in retired.map_err(|error| tier.failed(error))? {
            past.retired.entry(head.partition_id).or_default().push(head);
        }
        let Some(catalog) = catalog else { return Ok(past) };
        let reads = stream::iter(catalog.history.points()).map(|kept| async move {
            (kept, read_point(tier.store.bucket(), cluster, kept.part).await)
        });
        let mut reads = reads.buffered(CONCURRENCY);
        while let Some((kept, read)) = reads.next().await {
            match read {
                Ok(Some(point)) => past.add(&point, filter),
                Ok(None) | Err(Error::Corrupt { .. }) => meter.warn(format!(
                    "the restore point in {cluster}/points/{} is missing or corrupt, and was skipped",
                    kept.part
                )),
                Err(error) => return Err(error),
            }
            if kept.ends == Discontinuity::History {
                let last = past.states.values_mut().filter_map(|states| states.last_mut());
                last.for_each(|state| state.ends_history = state.topic.facts.is_some());
            }
        }
        catalog.point.iter().for_each(|point| past.add(point, filter));
        past.add_former(catalog, filter);
        Ok(past)
    }

    /// Adds a state for each topic of a restore point. A topic is skipped if its offsets were read
    /// at the same moment as those of its last state, as when the point has carried them over from
    /// an earlier point.
    fn add(&mut self, point: &Point, filter: &TopicFilter) {
        for (id, topic) in point.saved_topics().filter(|(_, topic)| filter.includes(&topic.name)) {
            let Some(id) = TopicId::parse(id) else { continue };
            let moment = topic.as_of.unwrap_or(point.moment());
            let states = self.states.entry(id).or_default();
            if states.last().is_none_or(|state| state.moment != moment) {
                states.push(TopicAtPoint {
                    moment,
                    topic: topic.clone(),
                    ends_history: false,
                    is_legacy: point.cut_ms.is_none(),
                });
            }
        }
    }

    /// Adds states from the time before the cluster kept its earlier restore points. Such a state
    /// survives only as a replaced snapshot in `catalog.former`. The time at which the snapshot was
    /// taken is unknown, so it is dated just before its replacement.
    fn add_former(&mut self, catalog: &Catalog, filter: &TopicFilter) {
        for former in
            catalog.former.iter().rev().filter(|former| filter.includes(&former.topic.name))
        {
            let Some(id) = TopicId::parse(&former.id) else { continue };
            let states = self.states.entry(id).or_default();
            let topic = former.topic.clone();
            let is_known = |state: &TopicAtPoint| {
                (&state.topic.facts, &state.topic.partitions) == (&topic.facts, &topic.partitions)
                    || former.since_ms.since(state.moment.taken_ms).0 > UPLOAD_MS
            };
            if topic.as_of.is_some() || states.iter().any(is_known) {
                continue;
            }
            let mut ends_history = former.is_last_copy;
            if let Some(next) = states.first_mut() {
                next.moment.cut_ms = next.moment.cut_ms.max(former.since_ms);
                // If the topic's description is unchanged, the snapshot can only have been moved to
                // `former` because its history ended.
                ends_history |= next.topic.facts == topic.facts;
            }
            let time = TimestampMs(former.since_ms.0 - 1);
            let moment = CutTime { taken_ms: time, cut_ms: time };
            states.insert(0, TopicAtPoint { moment, topic, ends_history, is_legacy: true });
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (TopicId, &[TopicAtPoint])> {
        self.states.iter().map(|(id, states)| (*id, &states[..]))
    }

    pub(super) fn states(&self, topic: TopicId) -> &[TopicAtPoint] {
        self.states.get(&topic).map_or(&[], Vec::as_slice)
    }

    /// The topic's last state up to `at` if there is one, and all later ones.
    pub(super) fn states_from(&self, topic: TopicId, at: TimestampMs) -> &[TopicAtPoint] {
        let all = self.states(topic);
        &all[all.iter().rposition(|state| state.precedes(at)).unwrap_or(0)..]
    }

    /// The partition's last head that was retired up to `at` if there is one, and all later ones.
    pub(super) fn retired_from(
        &self,
        partition_id: PartitionId,
        at: TimestampMs,
    ) -> &[RetiredHead] {
        let all = self.retired.get(&partition_id).map_or(&[][..], Vec::as_slice);
        &all[all.iter().take_while(|retired| retired.since <= at).count().saturating_sub(1)..]
    }

    /// The last retired head of each partition that `heads` lacks.
    pub(super) async fn last_heads(
        &self,
        store: &Store,
        heads: &BTreeMap<PartitionId, Head>,
    ) -> Result<BTreeMap<PartitionId, Head>, purlin_remote::Error> {
        let last = self.retired.values().filter_map(|retired| retired.last());
        let reads = last.filter(|retired| !heads.contains_key(&retired.partition_id)).map(
            |retired| async move {
                Ok::<_, purlin_remote::Error>(
                    ignore_lost(retired.read(store).await)?
                        .map(|head| (retired.partition_id, head)),
                )
            },
        );
        Ok(concurrently(reads).await?.into_iter().flatten().collect_tree())
    }
}

/// Turns a lost object into `None`. A live cluster deletes a retired head when its grace period
/// ends, which is the time for which the objects of deleted records are kept.
pub(super) fn ignore_lost<T>(
    read: Result<T, purlin_remote::Error>,
) -> Result<Option<T>, purlin_remote::Error> {
    match read {
        Err(error) if error.is_loss() => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::point::Saved;
    use purlin_base::types::{Offset, PartitionIndex};

    #[test]
    fn a_deletion_during_a_points_uploads_is_not_dated_to_its_cut() {
        let id = TopicId([1; 16]);
        let mut past = BucketHistory::default();
        for (ms, start) in [(100, 0), (200, 0), (300, 7)] {
            let name = "t".to_owned();
            let mut saved = Saved::default();
            let topic = PointTopic { name, partitions: vec![saved], ..PointTopic::default() };
            let topics = [(id.to_string(), topic)].into();
            let mut point = Point { cut_ms: Some(TimestampMs(ms)), topics, ..Point::default() };
            saved.cut.start = Offset(start);
            point.set_saved(id, PartitionIndex(0), saved, TimestampMs(ms + 50));
            past.add(&point, &TopicFilter::default());
        }
        let base = |at| past.states_from(id, TimestampMs(at))[0].moment.cut_ms.0;
        assert_eq!([210, 310, 350].map(base), [200, 200, 300]);
    }
}
