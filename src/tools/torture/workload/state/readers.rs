//! Reads every replica and every group, during the run and after it.
//!
//! This belongs to the torture workload `state`. Each read is recorded in the run's history, where
//! the reference model checks it.

use super::context::Context;
use super::scan::{Replica, Scan};
use super::shared::{PARTITIONS, Role, Topic};
use crate::check::{CORRUPT_READ, Event, PartitionIncarnation, Reading, Source};
use crate::workload::options::RETRY_BACKOFF;
use crate::workload::retry_until;
use crate::workload::tier::{LOCAL_START, Leader};
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use purlin_client_core::{Admin, Cluster, Error};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The pause between two rounds over all replicas.
const ROUND_PAUSE_MS: u64 = 3_000;

/// Asks the leader for one offset with ListOffsets. A `PartitionIncarnation` is a partition of one
/// particular creation of a topic.
async fn offset(
    cluster: &Cluster,
    topic_partition: &PartitionIncarnation,
    query: OffsetQuery,
    isolation: Isolation,
) -> Result<i64, Error> {
    let offsets =
        list_offsets(cluster, &topic_partition.topic, &[topic_partition.index], query, isolation)
            .await?;
    let missing =
        || Error::refused(topic_partition.topic.clone(), ErrorCode::LeaderNotAvailable, None);
    offsets.get(&topic_partition.index).map(|offset| offset.0).ok_or_else(missing)
}

/// The leader's log start offset and last stable offset.
pub(super) async fn bounds(
    cluster: &Cluster,
    topic_partition: &PartitionIncarnation,
) -> Result<Range<i64>, Error> {
    let start =
        offset(cluster, topic_partition, OffsetQuery::Earliest, Isolation::ReadCommitted).await?;
    Ok(start
        ..offset(cluster, topic_partition, OffsetQuery::Latest, Isolation::ReadCommitted).await?)
}

/// Reads replicas and committed offsets, and records them for the model.
pub(crate) struct ReplicaReader {
    context: Context,
}

impl ReplicaReader {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone() }
    }

    /// Reads until the run is over. Replicas that do not respond are left for the next round.
    pub(super) async fn read_replicas(self) {
        while self.context.sleep_unless_over(ROUND_PAUSE_MS).await {
            let _ = self.read_all_replicas(Duration::ZERO).await;
            let mut current = self.context.groups();
            let suffix = self.context.group_suffix();
            current.retain(|group| group.ends_with(&suffix));
            let _ = self.read_groups(&current).await;
        }
    }

    /// Reads every replica of a healthy cluster. The error names one that stays unreadable.
    pub(crate) async fn read_all_replicas(&self, timeout: Duration) -> Result<(), String> {
        self.read_topics_with_retries(
            self.context.permanent_topics(),
            false,
            Instant::now() + timeout,
        )
        .await
    }

    /// Reads every replica to the end of its partition, and every group.
    pub(super) async fn read_everything(&self, timeout: Duration) -> Result<(), String> {
        let until = Instant::now() + timeout;
        self.read_topics_with_retries(self.context.topics(), true, until).await?;
        let read = || async { self.read_groups(&self.context.groups()).await };
        retry_until(until, RETRY_BACKOFF, read).await.map_err(|error| error.to_string())
    }

    /// Reads all replicas of `topics`, and retries each topic until the deadline `until`.
    async fn read_topics_with_retries(
        &self,
        topics: Vec<Topic>,
        is_final: bool,
        until: Instant,
    ) -> Result<(), String> {
        let mut reads = Vec::new();
        for topic in &topics {
            reads.push(retry_until(until, 10 * RETRY_BACKOFF, move || {
                self.read_topic(topic, is_final)
            }));
        }
        join_all(reads).await.into_iter().collect()
    }

    /// Reads as many of the topic's replicas as it can, and returns the first error. `is_final`
    /// marks the read after the load, in which every replica must reach the high watermark.
    pub(super) async fn read_topic(&self, topic: &Topic, is_final: bool) -> Result<(), String> {
        let cluster =
            self.context.world.cluster("torture-state").await.map_err(|error| error.to_string())?;
        let mut reads = Vec::new();
        for index in 0..PARTITIONS {
            reads.push(self.read_partition(&cluster, topic, index, is_final));
        }
        join_all(reads).await.into_iter().collect()
    }

    /// Scans every replica of one partition, and records what each one showed.
    async fn read_partition(
        &self,
        cluster: &Cluster,
        topic: &Topic,
        index: i32,
        is_final: bool,
    ) -> Result<(), String> {
        let text = |error: Error| error.to_string();
        let topic_partition = topic.partition(index);
        let began = self.context.now();
        let info = cluster.require_topic(&topic.name).await.map_err(text)?;
        let Some(info) = info.partition(index).filter(|_| info.id == topic.id).cloned() else {
            return Err(format!("topic {} has another id", topic.name));
        };
        let mut bounds = bounds(cluster, &topic_partition).await.map_err(text)?;
        self.context
            .record(&Event::Starts { place: topic_partition.clone(), offset: bounds.start });
        if is_final {
            // The final read must reach the high watermark, because no transaction may stay open.
            let end =
                offset(cluster, &topic_partition, OffsetQuery::Latest, Isolation::ReadUncommitted);
            bounds.end = end.await.map_err(text)?;
        }
        let mut local_start = bounds.start;
        if topic.is_tiered {
            let leader = Leader::of(cluster, &topic.name, index).await.map_err(text)?;
            local_start = leader.offset(LOCAL_START).await.map_err(text)?;
        }
        // Only the leader serves remote records.
        let reads_local_part_only = |node| topic.is_tiered && info.leader != Some(node);
        let mut scans = Vec::new();
        for node in info.replicas.clone() {
            let start = if reads_local_part_only(node) { local_start } else { bounds.start };
            let bounds = start..bounds.end;
            scans.push(async move {
                let scan = match Replica::on(cluster, node, topic, index).await {
                    Ok(replica) => replica.scan(&bounds).await,
                    Err(error) => Err(error),
                };
                (node, scan, self.context.now())
            });
        }
        let mut result = Ok(());
        let scans = join_all(scans).await;
        for (node, scan, ended) in scans {
            let scan = match scan {
                Ok(scan) => scan,
                Err(error) => {
                    let what = format!("node {node}: {error}");
                    if matches!(error, Error::Corrupt { .. }) {
                        self.context.world.recorder.fault(CORRUPT_READ, &what, true);
                    }
                    result = result.and(Err(what));
                    continue;
                }
            };
            let source = if scan.end < bounds.end {
                // `record_reached` counts a situation for the report's coverage.
                self.context.record_reached("follower behind");
                let name = &topic.name;
                let end = scan.end;
                let what = format!("node {node} serves {name}-{index} only to {end} of {bounds:?}");
                result = result.and(if is_final { Err(what) } else { Ok(()) });
                Source::Follower
            } else if is_final {
                Source::Final
            } else if info.leader == Some(node) {
                Source::Leader
            } else {
                Source::Follower
            };
            let source = if reads_local_part_only(node) { Source::Local } else { source };
            if source != Source::Local {
                self.record_coverage(topic, &topic_partition, &scan, local_start);
            } else if scan.start > bounds.start && !scan.records.is_empty() {
                self.context.record_reached("local part of a follower read");
            }
            let Scan { start, mut end, mut records, .. } = scan;
            if source == Source::Leader {
                // The leader's records are cut at the last stable offset that it reported before
                // the scan, because a later fetch may end anywhere beyond that.
                end = bounds.end.max(start);
                records.retain(|row| row.0 < end);
            }
            let observer = format!("node {node}");
            let topic_partition = topic_partition.clone();
            let reading = Reading {
                observer,
                source,
                place: topic_partition,
                began,
                ended,
                start,
                end,
                records,
            };
            self.context.record(&Event::Read(reading));
        }
        result
    }

    /// Records which rarely reached situations this scan met, for the report's coverage counts.
    fn record_coverage(
        &self,
        topic: &Topic,
        topic_partition: &PartitionIncarnation,
        scan: &Scan,
        local_start: i64,
    ) {
        if scan.start < local_start {
            self.context.record_reached("remote records read");
        }
        if scan.aborts.range(scan.start..).next().is_some_and(|(at, _)| *at < local_start) {
            self.context.record_reached("remote aborted records skipped");
        }
        scan.reached.iter().for_each(|state| self.context.record_reached(state));
        if scan.start > 0 {
            self.context.record_reached("log start advanced");
        }
        // Each record is a tuple that begins with its offset, and has its key in third place.
        let latest: BTreeMap<u64, i64> =
            scan.records.iter().map(|row| (row.2, row.0)).collect_tree();
        self.context.known().tombstones.retain(|_, tombstone| {
            if tombstone.topic_partition != *topic_partition || tombstone.offset >= scan.end {
                return true;
            }
            let shown = latest.get(&tombstone.key);
            if shown.is_none() && tombstone.offset >= scan.start {
                self.context.record_reached("tombstone expired");
            }
            topic.role.is_compacted() && shown == Some(&tombstone.offset)
        });
    }

    async fn read_groups(&self, groups: &[String]) -> Result<(), Error> {
        let admin = self.context.admin().await?;
        for group in groups {
            self.read_group(&admin, group, None).await?;
        }
        Ok(())
    }

    /// Reads a group's committed offset, and adds it to the history. If `admin`'s cluster was
    /// restored from a backup, `backup` has that backup's name and the period in which it was
    /// taken.
    pub(super) async fn read_group(
        &self,
        admin: &Admin,
        group: &str,
        backup: Option<(&str, &Range<i64>)>,
    ) -> Result<(), Error> {
        let Some(topic) = self.context.topic(Role::Log) else { return Ok(()) };
        let began = self.context.now();
        let offset = admin.committed_offset(group, (topic.name.as_str(), 0), true).await?;
        let (observer, began, ended) = match backup {
            Some((name, taken)) => (name, taken.start, taken.end),
            None => ("the coordinator", began, self.context.now()),
        };
        self.context.record(&Event::OffsetRead {
            observer: observer.to_owned(),
            group: group.to_owned(),
            place: topic.partition(0),
            began,
            ended,
            offset: offset.map(|offset| offset.0),
        });
        Ok(())
    }
}
