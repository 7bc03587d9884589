//! Checks a sink's offsets against the logs, at the start and after each change of leader.
//!
//! A mirror's failover or failback keeps a topic's id, but can replace its newest records with
//! others. So can an election that loses records. The *fork* is the first offset that is replaced.
//! The leader reports the fork as the end of an earlier leader epoch (KIP-320).

use super::attempt::Attempt;
use super::reader::explain;
use super::task::best_effort;
use crate::connector::Partition;
use crate::error::Error;
use crate::pipeline::TopicSource;
use crate::store;
use futures::future::join_all;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_for_leader_epoch::OffsetForLeaderPartition;
use purlin_base::types::bounds::EPOCH_GAP;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_client_core::consumer::{Isolation, Lookup, OffsetQuery};
use purlin_client_core::reader::{self, EpochEnd};
use purlin_client_core::{Admin, Cluster, requests};
use std::collections::BTreeMap;

/// The end that a mirror reports for a leader epoch of its source cluster, while it is still
/// copying.
const UNBOUNDED_END: Offset = Offset(i64::MAX);

/// A leader epoch that rises by more than this was not raised by elections. Such a jump comes from
/// a cut-over, which makes the topics that a mirror has copied from another cluster writable, or
/// from a forced recovery of the cluster.
const EPOCH_JUMP: i32 = EPOCH_GAP / 2;

/// Whether a cut-over or a forced recovery led from `old` to `new`. Both may replace records.
fn is_epoch_jump(old: LeaderEpoch, new: LeaderEpoch) -> bool {
    new.0.saturating_sub(old.0) > EPOCH_JUMP
}

/// A sink's offset in a partition, with the evidence that the offset is still valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SinkPosition {
    pub(super) offset: Offset,
    pub(super) evidence: OffsetEvidence,
}

/// The evidence that a sink's offset belongs to the current history of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OffsetEvidence {
    /// The sink has read nothing under this topic id.
    NotNeeded,
    /// An earlier release of Purlin has stored the offset without a leader epoch.
    Missing,
    /// Every record that the sink has read was written in this leader epoch or an earlier one.
    Epoch(LeaderEpoch),
}

/// The state of a partition's log, as its leader reports it.
#[derive(Debug, Clone, Copy)]
struct LogState {
    epoch: LeaderEpoch,
    start: Offset,
    /// `None` if the leader is read-only, or too few replicas have confirmed its high watermark.
    end: Option<Offset>,
    /// Where the leader says that the epoch from [`SinkPosition::epoch_to_validate`] ends, if it
    /// knows.
    fork: Option<Offset>,
}

/// What to do with a sink's offset, after it was compared with the log.
#[derive(Debug, PartialEq, Eq)]
enum ResumeAction {
    Continue,
    /// Go back to this fork, because the records that the sink has read from there on were
    /// replaced.
    Rewind(Offset),
    /// The offset is past this fork, but has no leader epoch. It is valid only if it was stored
    /// after the failover or failback.
    Unverified(Offset),
    /// A mirror has yet to copy the records before the offset.
    Wait,
    /// The offset is past the log's end, or records were deleted before the sink read them.
    OutOfRange,
}

impl SinkPosition {
    /// Returns the epoch whose end the leader is asked for. An end below the offset reveals a fork.
    fn epoch_to_validate(self, current: LeaderEpoch) -> Option<LeaderEpoch> {
        match self.evidence {
            OffsetEvidence::Epoch(epoch) if reader::needs_validation(epoch, current) => Some(epoch),
            // A mirror's epochs are `EPOCH_GAP` above its source's, and `EPOCH_JUMP` is
            // `EPOCH_GAP / 2`. So `current - EPOCH_JUMP` lies between the two clusters' epochs, and
            // ends where the records that were copied from the source end.
            OffsetEvidence::Missing if current.0 >= EPOCH_GAP => {
                Some(LeaderEpoch(current.0 - EPOCH_JUMP))
            }
            _ => None,
        }
    }

    /// Compares the offset with the log. `skips_deleted` lets the sink pass over deleted records.
    fn resume_action(self, log: LogState, skips_deleted: bool) -> ResumeAction {
        let is_past_end = log.end.is_some_and(|end| self.offset > end);
        match log.fork {
            Some(UNBOUNDED_END) if is_past_end => ResumeAction::Wait,
            Some(fork)
                if fork < self.offset
                    && self.evidence == OffsetEvidence::Missing
                    && !is_past_end =>
            {
                ResumeAction::Unverified(fork)
            }
            Some(fork) if fork < self.offset => ResumeAction::Rewind(fork),
            _ if is_past_end || (self.offset < log.start && !skips_deleted) => {
                ResumeAction::OutOfRange
            }
            _ => ResumeAction::Continue,
        }
    }

    /// Returns the epoch to store with the offset. It keeps the stored epoch if `current` is lower
    /// by at most `EPOCH_JUMP`, because the client's metadata may lag. If an epoch before that of
    /// the last record were stored, the next check would find that it ends below the offset, and
    /// would take that for a fork.
    fn epoch_to_store(self, current: LeaderEpoch) -> LeaderEpoch {
        match self.evidence {
            OffsetEvidence::Epoch(epoch) if !is_epoch_jump(current, epoch) => epoch.max(current),
            _ => current,
        }
    }

    /// Whether the change from `old` is worth a commit without records. The first position in a
    /// partition is worth one, because only a stored offset shows later that records were deleted
    /// unread. So is an epoch from after a failover or failback. A mirror remembers only the latest
    /// of these, so after another one, the old epoch could no longer be checked.
    pub(super) fn is_worth_storing_over(self, old: Self) -> bool {
        match (self.evidence, old.evidence) {
            _ if self.offset != old.offset => true,
            (OffsetEvidence::Epoch(new), OffsetEvidence::Epoch(old)) => {
                new.0.abs_diff(old.0) > EPOCH_JUMP as u32
            }
            _ => true,
        }
    }
}

/// The advice for an offset that nothing can check.
pub(super) const READ_AGAIN: &str = "run `purlin connect delete FILE` to read the topic again";

/// Fails with `reason` and `remedy`, for an offset that may skip records. It only warns if the
/// pipeline sets `unproven_offsets = "continue"`.
pub(super) fn accept_unproven(
    source: &TopicSource,
    reason: &str,
    remedy: &str,
) -> Result<(), Error> {
    if !source.trusts_offsets {
        return Err(Error::Fatal(format!(
            "{reason}; {remedy}, or set unproven_offsets = \"continue\" in [source] to go on there"
        )));
    }
    purlin_base::warn!("{reason}");
    Ok(())
}

/// The leader epoch in the client's metadata, which no fetched record exceeds.
pub(super) fn current_epoch(cluster: &Cluster, partition: &Partition) -> Option<LeaderEpoch> {
    Some(cluster.topic(&partition.topic)?.partition(partition.index)?.leader_epoch)
}

/// Checks the sink's positions in `topic` against the logs. Returns where to continue in each
/// partition, and the leader epoch for which that holds. Leaves out the partitions whose leaders
/// are changing.
pub(super) async fn validate_positions(
    attempt: &Attempt<'_>,
    source: &TopicSource,
    topic: &str,
    positions: &BTreeMap<i32, SinkPosition>,
) -> Result<BTreeMap<i32, (SinkPosition, LeaderEpoch)>, Error> {
    let mut results = BTreeMap::new();
    // The offsets that the pipeline has committed to its consumer group, fetched on first use.
    let mut group_offsets = None;
    for (index, log) in describe_logs(attempt.cluster, topic, positions).await? {
        let position = positions[&index];
        let mut offset = position.offset;
        match position.resume_action(log, source.skips_deleted) {
            ResumeAction::Continue => {}
            ResumeAction::Rewind(fork) => {
                purlin_base::warn!(
                    "{topic}-{index} has other records from offset {fork} on, as after a failover, \
                     but the sink had read to {offset}; continuing at {fork}, so records that are \
                     produced again are repeated"
                );
                offset = fork;
            }
            ResumeAction::Unverified(fork) => {
                if group_offsets.is_none() {
                    let group = store::client_name(&attempt.runner.pipeline.name);
                    group_offsets =
                        Some(Admin::new(attempt.cluster.clone()).committed(&group).await?);
                }
                // A mirror copies the group's offsets only up to the fork. So a group offset past
                // the fork proves that the sink has committed since the failover.
                let group_offset =
                    group_offsets.as_ref().and_then(|all| all.get(&(topic.to_owned(), index)));
                if group_offset.is_none_or(|group_offset| group_offset.offset <= fork) {
                    let reason = format!(
                        "{topic}-{index} was cut over at offset {fork}, and the sink's offset has no \
                         leader epoch; if it is from the other cluster, the records from {fork} up \
                         to {offset} are skipped"
                    );
                    accept_unproven(source, &reason, READ_AGAIN)?;
                }
            }
            ResumeAction::Wait => {
                let cause =
                    format!("the mirror has yet to copy {topic}-{index} up to offset {offset}");
                return Err(Error::Outage(cause));
            }
            ResumeAction::OutOfRange => {
                let error = purlin_client_core::Error::OffsetOutOfRange {
                    topic: topic.to_owned(),
                    partition: index,
                    asked: offset,
                    earliest: log.start,
                    latest: log.end.unwrap_or(UNBOUNDED_END),
                };
                return Err(explain(attempt.cluster, error).await);
            }
        }
        let epoch = position.epoch_to_store(log.epoch);
        if matches!(position.evidence, OffsetEvidence::Epoch(old) if old > epoch) {
            let reason = format!(
                "the sink's offset for {topic}-{index} is from a mirror of this cluster; if that has \
                 failed over, records before offset {offset} may be skipped"
            );
            accept_unproven(source, &reason, "use the mirror until it has failed back")?;
        }
        results.insert(
            index,
            (SinkPosition { offset, evidence: OffsetEvidence::Epoch(epoch) }, log.epoch),
        );
    }
    Ok(results)
}

/// Describes the logs of the partitions in `positions`. It asks each leader once, so that one which
/// cannot respond holds up no other partition.
async fn describe_logs(
    cluster: &Cluster,
    topic: &str,
    positions: &BTreeMap<i32, SinkPosition>,
) -> Result<BTreeMap<i32, LogState>, Error> {
    let lookup =
        Lookup { cluster, topic, isolation: Isolation::ReadUncommitted, accepts_read_only: true };
    let led_partitions = lookup.by_leader(positions.keys().copied());
    let requests = led_partitions.iter().map(|(node, led_partitions)| {
        best_effort(query_leader(lookup, *node, led_partitions, positions))
    });
    let mut logs = BTreeMap::new();
    for results in join_all(requests).await.into_iter().flatten() {
        logs.extend(unless_transient(results)?.into_iter().flatten());
    }
    if logs.len() < led_partitions.values().map(Vec::len).sum() {
        best_effort(cluster.refresh(Some(&[topic]))).await;
    }
    Ok(logs)
}

/// Asks one leader for the start, the end and the fork of its partitions, and leaves out those with
/// a transient error. The leader refuses any other epoch than the one in `led_partitions`.
async fn query_leader(
    lookup: Lookup<'_>,
    node: NodeId,
    led_partitions: &[(i32, LeaderEpoch)],
    positions: &BTreeMap<i32, SinkPosition>,
) -> Result<Vec<(i32, LogState)>, purlin_client_core::Error> {
    let rows = led_partitions.iter().filter_map(|&(index, epoch)| {
        Some(reader::epoch_row(index, epoch, positions[&index].epoch_to_validate(epoch)?))
    });
    let forks = epoch_ends(lookup.cluster, node, lookup.topic, rows.collect()).await?;
    let mut starts =
        BTreeMap::of(lookup.at_leader(node, led_partitions, OffsetQuery::Earliest).await?);
    let mut ends = BTreeMap::of(lookup.at_leader(node, led_partitions, OffsetQuery::Latest).await?);
    let mut logs = Vec::new();
    for &(index, epoch) in led_partitions {
        let (Some(start), Some(end)) = (starts.remove(&index), ends.remove(&index)) else {
            continue;
        };
        let end = requests::none_if(ErrorCode::OffsetNotAvailable, end);
        let (Some(start), Some(end)) = (unless_transient(start)?, unless_transient(end)?) else {
            continue;
        };
        let fork = forks.get(&index).copied();
        if fork.is_some() || positions[&index].epoch_to_validate(epoch).is_none() {
            let fork = fork.and_then(EpochEnd::offset);
            logs.push((index, LogState { epoch, start, end, fork }));
        }
    }
    Ok(logs)
}

/// Asks a leader where the given epochs end. Leaves out the partitions with a transient error.
async fn epoch_ends(
    cluster: &Cluster,
    node: NodeId,
    topic: &str,
    partitions: Vec<OffsetForLeaderPartition>,
) -> Result<BTreeMap<i32, EpochEnd>, purlin_client_core::Error> {
    let mut ends = BTreeMap::new();
    if partitions.is_empty() {
        return Ok(ends);
    }
    let request = reader::epoch_end_request([(topic, partitions)]);
    let response = cluster.broker(node).await?.call(&request).await?;
    for (_, index, end) in reader::epoch_ends(&response) {
        let end = end.map_err(|code| {
            let what = format!("checking the offsets of topic {topic}");
            purlin_client_core::Error::refused(what, code, None)
        });
        ends.extend(unless_transient(end)?.map(|end| (index, end)));
    }
    Ok(ends)
}

/// Turns a transient error into `None`.
pub(super) fn unless_transient<T>(
    result: Result<T, purlin_client_core::Error>,
) -> Result<Option<T>, purlin_client_core::Error> {
    match result {
        Err(error) if reader::is_transient(&error) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64, epoch: Option<i32>) -> SinkPosition {
        let evidence = epoch
            .map_or(OffsetEvidence::Missing, |epoch| OffsetEvidence::Epoch(LeaderEpoch(epoch)));
        SinkPosition { offset: Offset(offset), evidence }
    }

    #[test]
    fn only_evidence_of_a_fork_moves_an_offset() {
        let rewind = || ResumeAction::Rewind(Offset(10));
        let reason = ResumeAction::Unverified(Offset(10));
        for (position, fork, end, expected) in [
            (at(15, Some(0)), Some(10), 12, rewind()),
            (at(15, Some(0)), Some(10), 20, rewind()),
            (at(10, Some(0)), Some(10), 20, ResumeAction::Continue),
            (at(15, Some(0)), Some(UNBOUNDED_END.0), 12, ResumeAction::Wait),
            (at(15, Some(0)), Some(UNBOUNDED_END.0), 15, ResumeAction::Continue),
            (at(15, Some(0)), None, 12, ResumeAction::OutOfRange),
            (at(15, None), Some(10), 12, rewind()),
            (at(15, None), Some(10), 20, reason),
            (at(15, None), None, 20, ResumeAction::Continue),
            (at(4, Some(0)), None, 5, ResumeAction::OutOfRange),
            (at(5, Some(0)), None, 5, ResumeAction::Continue),
        ] {
            let end = Some(Offset(end));
            let fork = fork.map(Offset);
            let log = LogState { epoch: LeaderEpoch(EPOCH_GAP), start: Offset(5), end, fork };
            assert_eq!(position.resume_action(log, false), expected, "{position:?} {log:?}");
        }
    }

    #[test]
    fn only_a_large_rise_is_a_jump() {
        assert!(is_epoch_jump(LeaderEpoch(0), LeaderEpoch(EPOCH_JUMP + 1)));
        assert!(!is_epoch_jump(LeaderEpoch(0), LeaderEpoch(EPOCH_JUMP)));
        assert!(!is_epoch_jump(LeaderEpoch(EPOCH_GAP), LeaderEpoch(0)));
    }

    #[test]
    fn an_election_is_checked_but_only_a_cut_over_is_stored() {
        let requested = |position: SinkPosition, current| {
            position.epoch_to_validate(LeaderEpoch(current)).map(|epoch| epoch.0)
        };
        assert_eq!([3, 4].map(|current| requested(at(1, Some(3)), current)), [None, Some(3)]);
        assert_eq!(
            [9, EPOCH_GAP].map(|current| requested(at(1, None), current)),
            [None, Some(EPOCH_JUMP)]
        );
        let kept =
            [2, 5, EPOCH_GAP].map(|epoch| at(1, Some(epoch)).epoch_to_store(LeaderEpoch(4)).0);
        assert_eq!(kept, [4, 5, 4]);
        let old = [at(1, Some(3)), at(2, Some(3)), at(1, Some(EPOCH_GAP)), at(1, None)];
        assert_eq!(
            old.map(|old| at(1, Some(4)).is_worth_storing_over(old)),
            [false, true, true, true]
        );
    }
}
