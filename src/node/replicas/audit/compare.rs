//! The leader's side of an audit, which checks that a partition's replicas hold the same records.
//! The leader picks the offsets, collects each replica's digests of them, and tells each replica
//! whether it agrees with the majority. A replica's digest of a range is called its view. For the
//! length of the audit, each replica keeps a session open, during which it does not compact the
//! log.

use super::Auditor;
use super::messages::{AuditId, Call, CallResult, Conclusion, Method, Response, Step, View};
use super::tally::{Tally, TallyResult, is_unanimous};
use crate::limits::audit::PAUSE_MS_MAX;
use futures::future::join_all;
use purlin_admin_api::audit::{Outcome, Status};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{NodeId, Offset};
use purlin_metadata::state::Partition;
use purlin_replication::partition::inspect::{AuditReadError, Position};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Milliseconds that an audit waits for a replica that compacts or lags.
const BUSY_WAIT_MS_MAX: u64 = 60_000;
/// Milliseconds between two calls to such a replica.
const BUSY_RETRY_MS: u64 = 50;
/// How often the keys of a log are compared again because retention deleted offsets that the audit
/// was still reading.
const KEY_COMPARISON_RETRIES_MAX: u32 = 3;

/// Whether an audit may continue, and how fast.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pace {
    Stop,
    /// At most so many bytes per second on each node.
    Limited(u64),
    Unlimited,
}

/// A callback that decides the pace before each round of calls to the replicas. Its argument is the
/// number of bytes that the leader has read so far.
pub(super) type Pacer<'a> = &'a (dyn Fn(u64) -> Pace + Sync);

/// The offsets to compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Scope {
    start: Offset,
    /// Compaction may have changed the log before this offset, so only keys are compared there.
    compared_by_key_upto: Offset,
    end: Offset,
    /// The high watermark that a replica must reach before it is read. See [`Step::committed`].
    committed: Offset,
}

impl Scope {
    /// Chooses the offsets from the replicas' positions. The comparison ends at the highest last
    /// stable offset. Compaction only looks at records below its replica's last stable offset, and
    /// is paused during the audit, so no replica has dropped a record in favour of a newer one
    /// beyond that end.
    fn of(leader: &Position, all: &[Position]) -> Self {
        let highest =
            |of: fn(&Position) -> Offset| all.iter().map(of).fold(of(leader), Offset::max);
        let start = highest(|position| position.log_start);
        let end = highest(|position| position.last_stable).max(start);
        let is_compacted = all.iter().any(|position| position.is_compacted);
        let compared_by_key_upto =
            if is_compacted { end } else { highest(|position| position.compacted) };
        let committed = highest(|position| position.high_watermark).max(leader.log_end);
        Self { start, compared_by_key_upto: compared_by_key_upto.clamp(start, end), end, committed }
    }
}

/// Why a range has no result.
enum RangeFailure {
    /// Retention has moved a replica's log start past the range's start, to this offset.
    Overtaken(Offset),
    /// The audit ends. [`Audit::omissions`] has the reason.
    Abandoned,
}

/// One audit of one partition, while it runs.
struct Audit<'a> {
    /// This node's audit service, through which the replicas are called.
    auditor: &'a Arc<Auditor>,
    id: AuditId,
    pacer: Pacer<'a>,
    /// The replicas that still take part, this node first.
    nodes: Vec<NodeId>,
    /// Why replicas or offsets were left out.
    omissions: Vec<String>,
    /// The differences that were found so far.
    tally: Tally,
    /// The offsets to compare, once the replicas have reported their positions.
    scope: Option<Scope>,
    /// Whether batches differed because a replica had fetched them from an already compacted log.
    found_compacted_batches: bool,
    /// Counts the calls of `collect_views`. A replica scans a range's keys in several steps, and a
    /// new number tells it to start over instead of continuing its last scan.
    scans: u32,
    /// The bytes that the leader has read from its own log.
    bytes: u64,
}

/// Audits a partition that this node leads, whose metadata is `partition_state`.
pub(super) async fn run(
    auditor: &Arc<Auditor>,
    id: AuditId,
    partition_state: &Partition,
    pacer: Pacer<'_>,
) -> Outcome {
    let own = auditor.reconciler.node;
    // Every replica has a vote, except one that a reassignment adds and that is not in sync yet.
    let is_voter = |node: &&NodeId| {
        partition_state.isr.contains(node) || !partition_state.adding.contains(node)
    };
    let voters: Vec<NodeId> = partition_state.replicas.iter().filter(is_voter).copied().collect();
    if voters.len() < 2 {
        return Outcome { compared: voters, ..Outcome::bare(Status::Unreplicated, None) };
    }
    let absent = voters.iter().filter(|node| !partition_state.isr.contains(node));
    let mut audit = Audit {
        auditor,
        id,
        pacer,
        nodes: vec![own],
        omissions: absent.map(|node| format!("node {node} is not in sync")).collect(),
        tally: Tally::new(voters.len()),
        scope: None,
        found_compacted_batches: false,
        scans: 0,
        bytes: 0,
    };
    let followers = partition_state.isr.iter().copied().filter(|node| *node != own);
    let is_finished = audit.compare(followers.collect()).await.is_ok();
    let result = audit.tally.result(&audit.nodes);
    let image = auditor.host.metadata.image();
    // An earlier election may have chosen a leader that lacked committed records. The majority may
    // have copied that leader's log, so that only the minority still has those records, and an
    // outvoted replica discards its log. So none is outvoted until an operator has run
    // `purlin partition acknowledge-loss`.
    let is_unconfirmed = image
        .topic_by_id(id.topic)
        .is_some_and(|topic| topic.had_unacknowledged_risk(id.partition));
    if is_unconfirmed && matches!(result, TallyResult::Minority(..)) {
        audit.omissions.push("a leader was elected at a risk, so the majority may be its copies; `purlin partition acknowledge-loss` accepts them".to_owned());
    }
    let result = if is_unconfirmed { result.unconfirmed() } else { result };
    // An unfinished audit has no result, because the remaining ranges could change the majority.
    let result = is_finished.then_some(result);
    let close = |node: &NodeId| audit.close(*node, result.as_ref());
    join_all(partition_state.isr.iter().map(close)).await;
    audit.outcome(result)
}

impl Audit<'_> {
    async fn compare(&mut self, followers: Vec<NodeId>) -> Result<(), RangeFailure> {
        // The leader opens its own session first. A second audit of the partition then waits there,
        // before it has taken a session on any follower, so two audits cannot deadlock.
        self.call_all(|_| Call::Open).await?;
        self.nodes.extend(followers);
        let opened = self.call_all(|_| Call::Open).await?.into_iter();
        let position = |(_, response)| match response {
            Response::Opened(position) => Some(position),
            _ => None,
        };
        let positions: Vec<Position> = opened.filter_map(position).collect();
        let Some(leader) = positions.first().filter(|_| positions.len() > 1) else {
            return Err(RangeFailure::Abandoned);
        };
        let scope = Scope::of(leader, &positions);
        self.scope = Some(scope);
        self.compare_keys(scope.start..scope.compared_by_key_upto).await?;
        self.compare_batches(scope.compared_by_key_upto..scope.end).await?;
        if self.found_compacted_batches {
            // A replica has fetched batches that its leader had already compacted. No replica knows
            // up to which offset that happened, so the whole scope is compared by key.
            self.compare_keys(scope.start..scope.end).await?;
        }
        Ok(())
    }

    async fn compare_keys(&mut self, mut range: Range<Offset>) -> Result<(), RangeFailure> {
        for _ in 0..=KEY_COMPARISON_RETRIES_MAX {
            if range.is_empty() {
                return Ok(());
            }
            match self.compare_range(true, &range).await {
                Err(RangeFailure::Overtaken(start)) => range.start = start,
                other => return other.map(drop),
            }
        }
        self.omissions.push("retention deletes faster than the keys can be compared".to_owned());
        Ok(())
    }

    async fn compare_batches(&mut self, mut range: Range<Offset>) -> Result<(), RangeFailure> {
        while !range.is_empty() {
            match self.compare_range(false, &range).await {
                Ok(next) | Err(RangeFailure::Overtaken(next)) => {
                    range.start = next.max(range.start.next())
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Compares the replicas, and returns the offset to continue at. With `by_key` it compares each
    /// key's latest value in the whole range, and otherwise the range's first batches.
    async fn compare_range(
        &mut self,
        by_key: bool,
        range: &Range<Offset>,
    ) -> Result<Offset, RangeFailure> {
        let mut views = self.collect_views(by_key, range).await?;
        let furthest = |views: &[(NodeId, View)]| {
            views.iter().map(|(_, view)| view.digest.next).max().unwrap_or(range.end)
        };
        if !is_unanimous(&views) {
            if !by_key && self.shows_compaction(range.start..furthest(&views)).await? {
                self.found_compacted_batches = true;
                return Ok(furthest(&views));
            }
            // The range is read again, so that a single misread does not count as a difference.
            views = self.collect_views(by_key, range).await?;
        }
        let furthest = furthest(&views);
        let majority = self.tally.count(range.start..furthest, &views);
        Ok(majority.map_or(furthest, |view| view.digest.next))
    }

    /// Whether any replica's first batches of the range were compacted. The batches themselves are
    /// inspected, because a replica that fetched them already compacted does not know that, and the
    /// topic's policy may have changed since.
    async fn shows_compaction(&mut self, range: Range<Offset>) -> Result<bool, RangeFailure> {
        let method = Method::Batches;
        let from = range.start;
        let upto = range.end;
        let step =
            |bytes_per_second| Step { method, from, upto, committed: upto, bytes_per_second };
        let responses = self.call_all(|rate| Call::Inspect(step(rate))).await?;
        Ok(responses
            .iter()
            .any(|(_, response)| matches!(response, Response::Inspected { is_compacted: true })))
    }

    /// Asks every replica for its digest of the range, in as many steps as that takes.
    async fn collect_views(
        &mut self,
        by_key: bool,
        range: &Range<Offset>,
    ) -> Result<Vec<(NodeId, View)>, RangeFailure> {
        self.scans = self.scans.wrapping_add(1);
        let method = if by_key { Method::Keys { scan: self.scans } } else { Method::Batches };
        let from = range.start;
        let upto = range.end;
        let committed = self.scope.map_or(upto, |scope| scope.committed);
        let step =
            |bytes_per_second| Call::Step(Step { method, from, upto, committed, bytes_per_second });
        loop {
            let mut views = Vec::new();
            let mut pause_ms_max = 0;
            let mut must_hurry = false;
            for (node, response) in self.call_all(step).await? {
                let Response::Stepped { view, bytes, pause_ms } = response else {
                    self.omissions.push(format!("node {node} sent an unexpected response"));
                    return Err(RangeFailure::Abandoned);
                };
                if node == self.auditor.reconciler.node {
                    self.bytes += bytes;
                }
                views.extend(view.map(|view| (node, view)));
                pause_ms_max = pause_ms.max(pause_ms_max);
                must_hurry |= pause_ms == 0;
            }
            if !must_hurry {
                sleep(Duration::from_millis(pause_ms_max.min(PAUSE_MS_MAX))).await;
            }
            if views.len() == self.nodes.len() {
                return Ok(views);
            }
        }
    }

    /// Calls every replica until none is busy, and leaves out those that cannot take part. `call`
    /// gets the current rate.
    async fn call_all(
        &mut self,
        call: impl Fn(Option<u64>) -> Call,
    ) -> Result<Vec<(NodeId, Response)>, RangeFailure> {
        let deadline = Instant::now() + Duration::from_millis(BUSY_WAIT_MS_MAX);
        let mut responses: Vec<(NodeId, Response)> = Vec::new();
        loop {
            let call = match (self.pacer)(self.bytes) {
                Pace::Limited(rate) => call(Some(rate)),
                Pace::Unlimited => call(None),
                Pace::Stop => {
                    self.omissions.push("the audit was stopped".to_owned());
                    return Err(RangeFailure::Abandoned);
                }
            };
            // Replicas that have responded get `Open` instead, which only keeps their sessions
            // alive.
            let has_responded = |node: &NodeId| responses.iter().any(|(other, _)| other == node);
            let calls = self.nodes.iter().map(|node| {
                let is_repeated = has_responded(node);
                let call = if is_repeated { Call::Open } else { call };
                let node = *node;
                let result = self.auditor.call(node, self.id, call);
                async move { (!is_repeated).then_some((node, result.await)) }
            });
            let results: Vec<(NodeId, CallResult)> =
                join_all(calls).await.into_iter().flatten().collect();
            for (node, result) in results {
                match result {
                    Ok(response) => responses.push((node, response)),
                    Err(AuditReadError::Overtaken(start)) => {
                        return Err(RangeFailure::Overtaken(start));
                    }
                    Err(AuditReadError::Busy(_)) if Instant::now() < deadline => {}
                    Err(AuditReadError::Busy(reason) | AuditReadError::Unavailable(reason)) => {
                        self.omissions.push(format!("node {node} {reason}"));
                        self.nodes.retain(|other| *other != node);
                        if node == self.auditor.reconciler.node || self.nodes.len() < 2 {
                            return Err(RangeFailure::Abandoned);
                        }
                    }
                }
            }
            if responses.len() == self.nodes.len() {
                responses.sort_dyn_by_key(|(node, _)| *node != self.auditor.reconciler.node);
                return Ok(responses);
            }
            sleep(Duration::from_millis(BUSY_RETRY_MS)).await;
        }
    }

    /// Tells a replica what the audit means for it. If the call is lost, the next audit tells it.
    async fn close(&self, node: NodeId, result: Option<&TallyResult>) {
        let own = self.auditor.reconciler.node;
        let conclusion = match result.filter(|_| self.nodes.contains(&node)) {
            Some(TallyResult::Equal) if self.tally.is_majority(self.nodes.len()) => {
                Conclusion::InMajority
            }
            Some(TallyResult::Minority(nodes, _)) if !nodes.contains(&node) => {
                Conclusion::InMajority
            }
            // An outvoted replica discards its log and copies the leader's, so a follower is not
            // told that it was outvoted if the leader is in the minority too.
            Some(TallyResult::Minority(nodes, _)) if node == own || !nodes.contains(&own) => {
                Conclusion::Outvoted
            }
            Some(TallyResult::NoMajority(_)) => Conclusion::Disputed,
            _ => Conclusion::Unknown,
        };
        if let Err(obstacle) = self.auditor.call(node, self.id, Call::Close(conclusion)).await {
            purlin_base::debug!(%node, ?obstacle, "an audit was not closed");
        }
    }

    fn outcome(mut self, result: Option<TallyResult>) -> Outcome {
        let within =
            |range: Range<Offset>| format!("offsets {} to {}", range.start, range.end.0 - 1);
        let (status, diverged, difference) = match result {
            Some(TallyResult::Equal) if self.omissions.is_empty() => {
                (Status::Consistent, BTreeSet::new(), None)
            }
            Some(TallyResult::Equal) | None => (Status::Incomplete, BTreeSet::new(), None),
            Some(TallyResult::Minority(nodes, range)) => {
                let difference =
                    format!("a minority differs within {}, and is copied again", within(range));
                (Status::Diverged, nodes, Some(difference))
            }
            Some(TallyResult::NoMajority(range)) => {
                let difference =
                    format!("replicas differ within {}, without a majority", within(range));
                (Status::Disputed, BTreeSet::new(), Some(difference))
            }
        };
        let details: Vec<String> = difference.into_iter().chain(self.omissions).collect();
        self.nodes.sort_dyn();
        Outcome {
            status,
            compared: if self.scope.is_some() { self.nodes } else { Vec::new() },
            diverged: diverged.into_iter().collect(),
            start_offset: self.scope.map(|scope| scope.start),
            end_offset: self.scope.map(|scope| scope.end),
            bytes: self.bytes,
            tier: None,
            detail: (!details.is_empty()).then(|| details.join("; ")),
        }
    }
}
