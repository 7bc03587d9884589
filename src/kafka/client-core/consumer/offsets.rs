//! Offsets by position or time (ListOffsets), requested from the leaders. A partition without a
//! leader may be served by a read-only replica, whose log may lack the newest records.

use super::{ConsumerOptions, Isolation, PartitionRequest, StartAt, fetch, tail};
use crate::Error;
use crate::cluster::{Cluster, Purpose};
use crate::reader::is_transient;
use crate::requests::{self, PartitionWithEpoch};
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TimestampMs};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often a start offset is looked up while the partition's leader keeps changing.
const LOOKUP_ATTEMPTS_MAX: u32 = 3;

/// What to look for in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Earliest,
    /// The offset after the last record that can be read.
    Latest,
    /// The first record at or after this time.
    At(TimestampMs),
}

impl OffsetQuery {
    /// The value that stands for this query in a ListOffsets request.
    fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::At(time) => time.0.max(0),
        }
    }
}

/// The offset of each partition that `query` finds; [`Offset::NONE`] where it finds none.
///
/// Fails with [`Error::Refused`] if a broker refuses, or with the error of a request to a broker.
/// Transient errors are retried for `request_timeout_ms`.
pub async fn list_offsets(
    cluster: &Cluster,
    topic: &str,
    partitions: &[i32],
    query: OffsetQuery,
    isolation: Isolation,
) -> Result<BTreeMap<i32, Offset>, Error> {
    Lookup { cluster, topic, isolation, accepts_read_only: false }.find(partitions, query).await
}

/// Where reading a partition would stop now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub offset: Offset,
    /// Whether the offset comes from a read-only replica, so that newer records may exist.
    pub is_provisional: bool,
}

/// Offset look-ups in one topic.
#[derive(Debug, Clone, Copy)]
pub struct Lookup<'a> {
    pub cluster: &'a Cluster,
    pub topic: &'a str,
    pub isolation: Isolation,
    /// Whether a read-only replica's end may stand in for the latest offset.
    pub accepts_read_only: bool,
}

impl Lookup<'_> {
    /// As [`list_offsets`]. With `accepts_read_only`, an offset that a read-only replica cannot
    /// know is returned as `Offset::NONE`.
    async fn find(
        self,
        partitions: &[i32],
        query: OffsetQuery,
    ) -> Result<BTreeMap<i32, Offset>, Error> {
        let Self { cluster, topic, isolation, accepts_read_only } = self;
        let is_unknowable = |partition, error: &Error| {
            accepts_read_only
                && error.code() == Some(ErrorCode::OffsetNotAvailable)
                && cluster.is_read_only(topic, partition)
        };
        let mut offsets = BTreeMap::new();
        let mut retry = cluster.retry();
        loop {
            let mut last_error = None;
            let mut by_leader: BTreeMap<NodeId, Vec<PartitionWithEpoch<'_>>> = BTreeMap::new();
            for partition in partitions.iter().filter(|index| !offsets.contains_key(*index)) {
                match cluster.leader(topic, *partition) {
                    Some((node, epoch)) => {
                        by_leader.entry(node).or_default().push((topic, *partition, epoch))
                    }
                    None => {
                        let what = format!("partition {topic}-{partition}");
                        last_error =
                            Some(Error::refused(what, ErrorCode::LeaderNotAvailable, None));
                    }
                }
            }
            let requests = by_leader.iter().map(|(node, wanted)| {
                query_leader(cluster, *node, topic, wanted, query, isolation)
            });
            for response in join_all(requests).await {
                match response {
                    Ok(responses) => {
                        for (partition, result) in responses {
                            match result {
                                Ok(offset) => drop(offsets.insert(partition, offset)),
                                Err(error) if is_unknowable(partition, &error) => {
                                    offsets.insert(partition, Offset::NONE);
                                }
                                Err(error) => last_error = Some(error),
                            }
                        }
                    }
                    Err(error) => last_error = Some(error),
                }
            }
            if partitions.iter().all(|index| offsets.contains_key(index)) {
                return Ok(offsets);
            }
            let what = format!("looking up offsets of '{topic}'");
            let error = last_error
                .unwrap_or_else(|| Error::refused(what, ErrorCode::UnknownServerError, None));
            if !is_transient(&error) || !retry.wait().await {
                return Err(error);
            }
            cluster.refresh(Some(&[topic])).await?;
        }
    }

    /// Groups the partitions by leader, each with its leader epoch. Those without a leader are left
    /// out.
    pub fn by_leader(
        self,
        partitions: impl Iterator<Item = i32>,
    ) -> BTreeMap<NodeId, Vec<(i32, LeaderEpoch)>> {
        let mut led = BTreeMap::<NodeId, Vec<_>>::new();
        for index in partitions {
            if let Some((node, epoch)) = self.cluster.leader(self.topic, index) {
                led.entry(node).or_default().push((index, epoch));
            }
        }
        led
    }

    /// Sends one ListOffsets request to `node`, without retrying. Each partition comes with its
    /// leader epoch.
    pub async fn at_leader(
        self,
        node: NodeId,
        partitions: &[(i32, LeaderEpoch)],
        query: OffsetQuery,
    ) -> Result<Vec<(i32, Result<Offset, Error>)>, Error> {
        let wanted =
            Vec::from_iter(partitions.iter().map(|&(index, epoch)| (self.topic, index, epoch)));
        query_leader(self.cluster, node, self.topic, &wanted, query, self.isolation).await
    }

    /// The end of each partition.
    pub async fn ends(self, partitions: &[i32]) -> Result<BTreeMap<i32, End>, Error> {
        let mut ends = BTreeMap::new();
        for (partition, offset) in self.find(partitions, OffsetQuery::Latest).await? {
            let is_provisional = self.accepts_read_only && offset == Offset::NONE;
            let offset =
                if is_provisional { self.find_end_by_fetch(partition).await? } else { offset };
            ends.insert(partition, End { offset, is_provisional });
        }
        Ok(ends)
    }

    /// The end of each partition, or the position `until` where that comes first.
    pub async fn ends_before(
        self,
        partitions: &[i32],
        until: Option<StartAt>,
    ) -> Result<BTreeMap<i32, End>, Error> {
        let mut ends = self.ends(partitions).await?;
        let stops = match until {
            None => return Ok(ends),
            Some(StartAt::Offset(offset)) => {
                partitions.iter().map(|index| (*index, offset)).collect_tree()
            }
            Some(until) => self.resolve(partitions, until).await?,
        };
        for (partition, end) in &mut ends {
            end.offset = stops.get(partition).map_or(end.offset, |stop| end.offset.min(*stop));
        }
        Ok(ends)
    }

    /// Learns the high watermark or last stable offset from a minimal Fetch, for a read-only
    /// replica that refuses to give its end in ListOffsets.
    async fn find_end_by_fetch(self, partition: i32) -> Result<Offset, Error> {
        let Self { cluster, topic, isolation, .. } = self;
        let what = || format!("finding the end of {topic}-{partition}");
        let unavailable = || Error::refused(what(), ErrorCode::LeaderNotAvailable, None);
        let starts = self.find(&[partition], OffsetQuery::Earliest).await?;
        let offset = starts.get(&partition).copied().ok_or_else(unavailable)?;
        let topic_id = cluster.topic(topic).ok_or_else(unavailable)?.id;
        let (node, leader_epoch) = cluster.leader(topic, partition).ok_or_else(unavailable)?;
        let requested = [PartitionRequest {
            topic: Arc::from(topic),
            topic_id,
            partition,
            offset,
            last_epoch: LeaderEpoch::NONE,
            leader_epoch,
            is_read_only: true,
        }];
        let options = ConsumerOptions {
            isolation,
            partition_bytes_max: 1,
            fetch_wait_ms_max: 0,
            ..ConsumerOptions::default()
        };
        let mut response = fetch::fetch(cluster, node, &requested, &options).await?;
        Ok(response.parts.pop().ok_or_else(unavailable)?.outcome?.end)
    }

    /// As [`Self::resolve`], with the epoch of the leader that reported each offset. No record below
    /// the offset has a later epoch, so the two reveal a truncation (KIP-320). The epoch is `NONE`
    /// for a read-only replica, whose metadata may be outdated.
    pub(crate) async fn resolve_with_epochs(
        self,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<BTreeMap<i32, (Offset, LeaderEpoch)>, Error> {
        let epoch_of = |partition: i32| {
            let leader = self.cluster.leader(self.topic, partition);
            let leader = leader.filter(|_| !self.cluster.is_read_only(self.topic, partition));
            leader.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch)
        };
        let mut starts = BTreeMap::new();
        let mut pending = partitions.to_vec();
        for _ in 0..LOOKUP_ATTEMPTS_MAX {
            let mut before = BTreeMap::new();
            for partition in &pending {
                before.insert(*partition, epoch_of(*partition));
            }
            let offsets = self.resolve(&pending, start).await?;
            pending.clear();
            for (partition, offset) in offsets {
                let Some(old_epoch) = before.get(&partition) else { continue };
                let epoch = epoch_of(partition);
                starts.insert(partition, (offset, epoch));
                // The look-up is repeated if the epoch has changed, because either leader may have
                // responded. After the last attempt the later epoch stays, which is an upper bound.
                if *old_epoch != epoch {
                    pending.push(partition);
                }
            }
            if pending.is_empty() {
                break;
            }
        }
        Ok(starts)
    }

    /// The offset at which to begin in each partition.
    pub async fn resolve(
        self,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<BTreeMap<i32, Offset>, Error> {
        let look_up = |query| self.find(partitions, query);
        match start {
            StartAt::Earliest => look_up(OffsetQuery::Earliest).await,
            // A read-only replica's end is not accepted here. It may be outdated, and the consumer
            // would then get records that were written before this call.
            StartAt::Latest => {
                Self { accepts_read_only: false, ..self }
                    .find(partitions, OffsetQuery::Latest)
                    .await
            }
            StartAt::Timestamp(time) => {
                let mut offsets = look_up(OffsetQuery::At(time)).await?;
                if offsets.values().any(|offset| offset.0 < 0) {
                    let ends = self.ends(partitions).await?;
                    // The time is looked up again, because a record that arrived before the ends
                    // were read would otherwise be skipped.
                    offsets = look_up(OffsetQuery::At(time)).await?;
                    for (partition, offset) in &mut offsets {
                        if offset.0 < 0 {
                            *offset = ends.get(partition).map_or(Offset::ZERO, |end| end.offset);
                        }
                    }
                }
                Ok(offsets)
            }
            StartAt::Tail(count) => {
                let earliest = look_up(OffsetQuery::Earliest).await?;
                let log_range = |(partition, End { offset: end, .. })| {
                    (partition, earliest.get(&partition).copied().unwrap_or(Offset::ZERO)..end)
                };
                let log_ranges =
                    self.ends(partitions).await?.into_iter().map(log_range).collect_tree();
                tail::find(self, log_ranges, count).await
            }
            StartAt::Offset(asked) => {
                let earliest = look_up(OffsetQuery::Earliest).await?;
                let mut starts = BTreeMap::new();
                for (partition, end) in self.ends(partitions).await? {
                    let first = earliest.get(&partition).copied().unwrap_or(Offset::ZERO);
                    if asked < first || (asked > end.offset && !end.is_provisional) {
                        return Err(Error::OffsetOutOfRange {
                            topic: self.topic.to_owned(),
                            partition,
                            asked,
                            earliest: first,
                            latest: end.offset,
                        });
                    }
                    starts.insert(partition, asked);
                }
                Ok(starts)
            }
        }
    }
}

/// Sends one ListOffsets request to `node`, and returns each partition's result.
async fn query_leader(
    cluster: &Cluster,
    node: NodeId,
    topic: &str,
    wanted: &[PartitionWithEpoch<'_>],
    query: OffsetQuery,
    isolation: Isolation,
) -> Result<Vec<(i32, Result<Offset, Error>)>, Error> {
    let timeout_ms = i32::try_from(cluster.options().request_timeout_ms).unwrap_or(i32::MAX);
    let mut request = requests::list_offsets(wanted, query.timestamp(), timeout_ms);
    request.isolation_level = isolation.to_i8();
    let connection = cluster.connection(node, Purpose::Control).await?;
    let result =
        cluster.unless_gone(&connection, || vec![topic], connection.call(&request)).await?;
    let all = result.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(all
        .map(|result| {
            let partition = result.partition_index.0;
            let what = || format!("looking up offsets of {topic}-{partition}");
            (partition, crate::error::check(result.error_code, None, what).map(|()| result.offset))
        })
        .collect())
}

/// The offset at which to begin in each partition, according to its leader.
pub(crate) async fn resolve(
    cluster: &Cluster,
    topic: &str,
    partitions: &[i32],
    start: StartAt,
    isolation: Isolation,
) -> Result<BTreeMap<i32, Offset>, Error> {
    Lookup { cluster, topic, isolation, accepts_read_only: false }.resolve(partitions, start).await
}

/// The error for a fetch that was out of range, with what the partition holds now.
pub(super) async fn out_of_range(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    asked: Offset,
) -> Error {
    let partitions = [partition];
    let isolation = Isolation::ReadUncommitted;
    let earliest =
        list_offsets(cluster, topic, &partitions, OffsetQuery::Earliest, isolation).await;
    let latest = list_offsets(cluster, topic, &partitions, OffsetQuery::Latest, isolation).await;
    let value = |result: Result<BTreeMap<i32, Offset>, Error>| {
        result.ok().and_then(|offsets| offsets.get(&partition).copied()).unwrap_or(Offset::NONE)
    };
    Error::OffsetOutOfRange {
        topic: topic.to_owned(),
        partition,
        asked,
        earliest: value(earliest),
        latest: value(latest),
    }
}
