//! Queues this node's ISR changes and reports of failed replicas, and proposes them to the
//! controller in batches.
//!
//! Invariants:
//! - At most one batch is under way, so the proposals of a partition are sent in order.
//! - A proposal that was refused for certain is handed back to its partition. One whose outcome is
//!   unknown is proposed again as it was: the leader uses the union of both ISRs meanwhile, and if
//!   the change did happen, the newer partition epoch refuses the repetition.

use super::counts::Counts;
use super::evidence::{self, Evidence};
use crate::membership::broker::Broker;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionId, TopicId};
use purlin_metadata::state::{
    AlterPartitions, Command, IsrChange, LeaderRecoveryState, RefusalKind, ReplicasFailed, Response,
};
use purlin_metadata::{Handle, Image};
use purlin_replication::partition::Table;
use purlin_replication::replica::IsrProposal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The most ISR changes or failed replicas that one command to the controller may carry.
const ISR_CHANGES_PER_COMMAND_MAX: usize = 10_000;

/// How long one batch may take before its outcome counts as unknown.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a failed batch is proposed again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The proposals that wait for the next batch.
#[derive(Debug, Default)]
pub(crate) struct ControllerRequests {
    waiting: Mutex<QueuedRequests>,
    /// Wakes the task that proposes the batches.
    wake: Notify,
    /// Notified whenever a report of failures has completed.
    reported: watch::Sender<()>,
    /// The node's counters for metrics, such as those of ISR changes.
    pub(crate) counts: Counts,
    /// This node's reports on its logs of partitions that have no leader. The controller elects
    /// leaders by them.
    pub(crate) evidence: Arc<Evidence>,
    /// The advances of high watermarks that the metadata has yet to record.
    pub(crate) commits: super::commits::PendingCommits,
}

/// The queued requests. They are bounded by this node's partitions, because a newer proposal
/// replaces the older one.
#[derive(Debug, Default)]
struct QueuedRequests {
    /// The latest proposal of each partition's leader.
    isr: BTreeMap<PartitionId, IsrProposal>,
    /// Replicas whose storage has failed.
    failures_to_report: BTreeSet<PartitionId>,
    /// Replicas that lack records which they once had on disk.
    losses_to_report: BTreeSet<PartitionId>,
    /// Replicas that failed and have not been opened again. No loss is queued for them, because a
    /// report of a loss tells the controller that the replica is usable.
    failed_until_reopened: BTreeSet<PartitionId>,
    /// The replicas that are being reported. The request is repeated until it gets a response.
    reporting: BTreeSet<PartitionId>,
}

impl QueuedRequests {
    /// Queues a report that a replica lacks records, unless it has failed altogether.
    fn queue_loss(&mut self, partition_id: PartitionId) {
        if !self.failed_until_reopened.contains(&partition_id) {
            self.losses_to_report.insert(partition_id);
        }
    }
}

/// The requests that were taken from the queue to be proposed.
struct Batch {
    isr: Vec<(PartitionId, IsrProposal)>,
    failed: Vec<PartitionId>,
    lost: Vec<PartitionId>,
}

/// The part of a batch that goes into one command.
#[derive(Debug)]
pub(crate) enum Request {
    /// Reports replicas. With `usable` they only lack records, and otherwise their storage failed.
    Failures { partition_ids: Vec<PartitionId>, usable: bool },
    /// Changes the ISRs of partitions that this node leads.
    Isrs(Vec<(PartitionId, IsrProposal)>),
}

impl Request {
    pub(crate) fn command(&self, node_id: NodeId, broker_epoch: BrokerEpoch) -> Command {
        match self {
            Self::Failures { partition_ids, usable } => Command::ReplicasFailed(ReplicasFailed {
                node_id,
                broker_epoch,
                partitions: partition_ids.clone(),
                usable: *usable,
            }),
            Self::Isrs(proposals) => {
                let requester = (node_id, broker_epoch);
                let changes = proposals
                    .iter()
                    .map(|(partition_id, proposal)| {
                        to_isr_change(requester, *partition_id, proposal)
                    })
                    .collect();
                Command::AlterPartitions(AlterPartitions { node_id, broker_epoch, changes })
            }
        }
    }
}

/// The outcome of a proposal.
pub(crate) enum ProposalOutcome<T> {
    /// One outcome for each item.
    Responded(T),
    /// The command was certainly not applied.
    NotApplied,
    /// The command may or may not have been applied.
    Unknown,
}

impl ControllerRequests {
    /// Queues a leader's proposal to change its ISR.
    pub(crate) fn isr(&self, partition_id: PartitionId, proposal: IsrProposal) {
        self.waiting.lock().isr.insert(partition_id, proposal);
        self.wake.notify_one();
    }

    /// Queues a report that a replica's storage has failed.
    pub(crate) fn failed(&self, partition_id: PartitionId) {
        let mut waiting = self.waiting.lock();
        waiting.failures_to_report.insert(partition_id);
        waiting.losses_to_report.remove(&partition_id);
        waiting.failed_until_reopened.insert(partition_id);
        drop(waiting);
        self.wake.notify_one();
    }

    /// Queues a report that a replica lacks records that it once had on disk, so that the
    /// controller does not elect it in the belief that it has them.
    pub(crate) fn lost(&self, partition_id: PartitionId) {
        self.waiting.lock().queue_loss(partition_id);
        self.wake.notify_one();
    }

    /// Notes that a replica was opened. If it had failed, it is now reported as only lacking
    /// records, so that it can rejoin the ISR.
    pub(crate) fn note_opened(&self, partition_id: PartitionId) {
        if self.waiting.lock().failed_until_reopened.remove(&partition_id) {
            self.lost(partition_id);
        }
    }

    /// Forgets the failed replicas of a deleted topic.
    pub(crate) fn forget(&self, topic: TopicId) {
        self.waiting.lock().failed_until_reopened.retain(|id| id.topic_id != topic);
    }

    fn take(&self) -> Batch {
        let mut waiting = self.waiting.lock();
        let mut isr = Vec::new();
        while isr.len() < ISR_CHANGES_PER_COMMAND_MAX
            && let Some(first) = waiting.isr.pop_first()
        {
            isr.push(first);
        }
        let failed = take_batch_of(&mut waiting.failures_to_report);
        let lost = take_batch_of(&mut waiting.losses_to_report);
        waiting.reporting.extend(failed.iter().chain(&lost));
        Batch { isr, failed, lost }
    }

    /// Takes the next batch. Its requests must be proposed in order, each followed by
    /// [`Self::completed`].
    pub(crate) fn requests(&self) -> Vec<Request> {
        let Batch { isr, failed, lost } = self.take();
        // Failures are proposed first, because they move leaderships, which makes the ISR proposals
        // of those partitions obsolete.
        [(failed, false), (lost, true)]
            .into_iter()
            .filter(|(partition_ids, _)| !partition_ids.is_empty())
            .map(|(partition_ids, usable)| Request::Failures { partition_ids, usable })
            .chain((!isr.is_empty()).then_some(Request::Isrs(isr)))
            .collect()
    }

    /// Handles the outcome of a request that was proposed when the metadata was `before`. Returns
    /// false if any of it was queued again.
    pub(crate) fn completed(
        &self,
        request: Request,
        outcome: ProposalOutcome<Response>,
        table: &Table,
        before: &Image,
    ) -> bool {
        match request {
            Request::Failures { partition_ids, usable } => {
                let again = to_report_again(&partition_ids, outcome);
                let done = again.is_empty();
                self.finish_report(&partition_ids, usable, again);
                done
            }
            Request::Isrs(proposals) => handle_isr_outcome(self, proposals, outcome, table, before),
        }
    }

    /// Puts proposals back, unless their partition has a newer one by now.
    fn requeue(&self, proposals: Vec<(PartitionId, IsrProposal)>) {
        let mut waiting = self.waiting.lock();
        for (partition_id, proposal) in proposals {
            waiting.isr.entry(partition_id).or_insert(proposal);
        }
    }

    fn is_empty(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.isr.is_empty()
            && waiting.failures_to_report.is_empty()
            && waiting.losses_to_report.is_empty()
    }

    /// Ends the report of `partition_ids`, and queues those in `again` once more.
    fn finish_report(&self, partition_ids: &[PartitionId], usable: bool, again: Vec<PartitionId>) {
        {
            let mut waiting = self.waiting.lock();
            for partition_id in partition_ids {
                waiting.reporting.remove(partition_id);
            }
            for partition_id in again {
                if usable {
                    waiting.queue_loss(partition_id);
                } else {
                    waiting.failures_to_report.insert(partition_id);
                }
            }
        }
        self.reported.send_replace(());
    }

    /// Waits until the controller has answered for every failure and loss that was found so far.
    /// Before that this node must not say that it is ready: the controller could elect it in the
    /// belief that it still has the lost records.
    pub(crate) async fn wait_until_all_reported(&self) {
        let mut completions = self.reported.subscribe();
        while !self.is_all_reported() && completions.changed().await.is_ok() {}
    }

    pub(crate) fn is_all_reported(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.failures_to_report.is_empty()
            && waiting.losses_to_report.is_empty()
            && waiting.reporting.is_empty()
    }
}

fn take_batch_of(partition_ids: &mut BTreeSet<PartitionId>) -> Vec<PartitionId> {
    let mut first = Vec::new();
    while first.len() < ISR_CHANGES_PER_COMMAND_MAX
        && let Some(partition_id) = partition_ids.pop_first()
    {
        first.push(partition_id);
    }
    first
}

/// Sends the queued requests to the controller in batches, until the shutdown. It also sends the
/// `evidence` for elections and the pending `commits`.
pub(crate) async fn send_proposals(
    controller_requests: Arc<ControllerRequests>,
    broker: Arc<Broker>,
    table: Arc<Table>,
    shutdown: Shutdown,
) {
    tokio::join!(
        evidence::report(&controller_requests.evidence, &broker, &table, shutdown.clone()),
        super::commits::record(
            &controller_requests.commits,
            &table,
            &broker.metadata,
            shutdown.clone()
        ),
        propose_batches(&controller_requests, &broker, &table, shutdown),
    );
}

async fn propose_batches(
    controller_requests: &ControllerRequests,
    broker: &Broker,
    table: &Table,
    mut shutdown: Shutdown,
) {
    loop {
        if controller_requests.is_empty() {
            tokio::select! {
                () = shutdown.wait() => return,
                () = controller_requests.wake.notified() => {}
            }
        }
        let mut again = false;
        for request in controller_requests.requests() {
            let before = broker.metadata.image();
            let command = request.command(broker.node_id(), broker.epoch());
            let outcome = propose(&broker.metadata, command).await;
            again |= !controller_requests.completed(request, outcome, table, &before);
        }
        if again && !crate::tasks::sleep(RETRY_PAUSE, &mut shutdown).await {
            return;
        }
    }
}

/// Handles the outcome of ISR proposals. Returns false if they were queued again.
fn handle_isr_outcome(
    controller_requests: &ControllerRequests,
    proposals: Vec<(PartitionId, IsrProposal)>,
    outcome: ProposalOutcome<Response>,
    table: &Table,
    before: &Image,
) -> bool {
    let refuse = |id: PartitionId, proposal: &IsrProposal| {
        if let Some(partition) = table.by_id(id.topic_id, id.partition) {
            partition.isr_refused(proposal.partition_epoch);
        }
    };
    match outcome {
        ProposalOutcome::Responded(Response::AlterPartitions(results)) => {
            for ((partition_id, proposal), result) in proposals.iter().zip(results) {
                match result {
                    // The partition learns its new ISR from the metadata.
                    Ok(_) => count_isr_change(controller_requests, before, *partition_id, proposal),
                    Err(refusal) => {
                        purlin_base::debug!(topic = %partition_id.topic_id, partition = %partition_id.partition, %refusal, "no other ISR");
                        controller_requests.counts.isr_refused.add_one();
                        // The partition is told only of refusals that prove that the ISR did not
                        // change. Any other refusal may be for the repetition of a change that was
                        // already applied.
                        if refusal.kind.settles_isr_change() {
                            refuse(*partition_id, proposal);
                        }
                    }
                }
            }
            true
        }
        ProposalOutcome::Responded(other) => {
            unreachable!("invariant: AlterPartitions is answered in kind, not {other:?}")
        }
        ProposalOutcome::NotApplied | ProposalOutcome::Unknown => {
            controller_requests.requeue(proposals);
            false
        }
    }
}

/// Counts what a change did to the size of an ISR.
fn count_isr_change(
    controller_requests: &ControllerRequests,
    before: &Image,
    id: PartitionId,
    proposal: &IsrProposal,
) {
    let known = before.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition));
    match known.map(|known| known.isr.len().cmp(&proposal.isr.len())) {
        Some(std::cmp::Ordering::Greater) => controller_requests.counts.isr_shrinks.add_one(),
        Some(std::cmp::Ordering::Less) => controller_requests.counts.isr_expands.add_one(),
        _ => {}
    }
}

/// Converts a leader's proposal to its entry in the AlterPartitions command.
fn to_isr_change(
    (node_id, own_epoch): (NodeId, BrokerEpoch),
    PartitionId { topic_id, partition }: PartitionId,
    proposal: &IsrProposal,
) -> IsrChange {
    let member = |(node, epoch): &(_, Option<BrokerEpoch>)| {
        let own = (*node == node_id).then_some(own_epoch);
        // An ISR member with no known broker epoch gets -1, so that the controller refuses it.
        (*node, own.or(*epoch).unwrap_or(BrokerEpoch(-1)))
    };
    IsrChange {
        topic_id,
        partition,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        isr: proposal.isr.iter().map(member).collect(),
        lost: proposal.lost.clone(),
        recovery: LeaderRecoveryState::Recovered,
    }
}

/// The failures that have to be reported again. Reporting one twice is harmless.
fn to_report_again(failed: &[PartitionId], outcome: ProposalOutcome<Response>) -> Vec<PartitionId> {
    let results = match outcome {
        ProposalOutcome::Responded(Response::ReplicasFailed(results)) => results,
        ProposalOutcome::Responded(other) => {
            unreachable!("invariant: ReplicasFailed is answered in kind, not {other:?}")
        }
        ProposalOutcome::NotApplied | ProposalOutcome::Unknown => return failed.to_vec(),
    };
    let mut again = Vec::new();
    for (partition_id, result) in failed.iter().zip(results) {
        match result {
            Ok(()) => {}
            // The report is repeated under this process's newer registration.
            Err(refusal)
                if matches!(
                    refusal.kind,
                    RefusalKind::StaleBrokerEpoch | RefusalKind::BrokerNotRegistered
                ) =>
            {
                again.push(*partition_id);
            }
            Err(refusal) => {
                let PartitionId { topic_id: topic, partition } = partition_id;
                purlin_base::warn!(%topic, %partition, %refusal, "a failed replica stays as it is");
            }
        }
    }
    again
}

async fn propose(metadata: &Handle, command: Command) -> ProposalOutcome<Response> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, metadata.propose(command)).await {
        Ok(Ok(response)) => ProposalOutcome::Responded(response),
        Ok(Err(
            error @ (purlin_metadata::Error::NotController { .. }
            | purlin_metadata::Error::Overloaded),
        )) => {
            purlin_base::debug!(%error, "the controller was not reached");
            ProposalOutcome::NotApplied
        }
        Ok(Err(error)) => {
            purlin_base::debug!(%error, "whether the ISRs changed is not known");
            ProposalOutcome::Unknown
        }
        Err(_) => ProposalOutcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::PartitionIndex;
    use purlin_metadata::state::Refusal;

    const PARTITION_ID: PartitionId = PartitionId::new(TopicId([3; 16]), PartitionIndex(0));

    fn is_all_reported(controller_requests: &ControllerRequests) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let waiting = async {
            tokio::time::timeout(Duration::ZERO, controller_requests.wait_until_all_reported())
                .await
                .is_ok()
        };
        runtime.expect("a runtime").block_on(waiting)
    }

    /// The first time nobody takes it, the second time its outcome is unknown, the third time the
    /// process has a newer registration.
    #[test]
    fn a_node_is_not_ready_before_the_controller_knows_what_it_lost() {
        let controller_requests = ControllerRequests::default();
        assert!(is_all_reported(&controller_requests));
        controller_requests.lost(PARTITION_ID);
        let stale = Err(Refusal::new(RefusalKind::StaleBrokerEpoch, "registered anew"));
        let stale = ProposalOutcome::Responded(Response::ReplicasFailed(vec![stale]));
        for outcome in [ProposalOutcome::NotApplied, ProposalOutcome::Unknown, stale] {
            assert!(!is_all_reported(&controller_requests));
            let batch = controller_requests.take();
            assert_eq!(batch.lost, [PARTITION_ID], "it is told again");
            assert!(!is_all_reported(&controller_requests), "no answer yet");
            controller_requests.finish_report(
                &batch.lost,
                true,
                to_report_again(&batch.lost, outcome),
            );
        }
        assert!(!is_all_reported(&controller_requests));
        let batch = controller_requests.take();
        let outcome = ProposalOutcome::Responded(Response::ReplicasFailed(vec![Ok(())]));
        controller_requests.finish_report(&batch.lost, true, to_report_again(&batch.lost, outcome));
        assert!(is_all_reported(&controller_requests) && controller_requests.is_empty());
    }

    #[test]
    fn the_last_word_on_a_replica_is_what_became_of_it_last() {
        let controller_requests = ControllerRequests::default();
        controller_requests.lost(PARTITION_ID);
        controller_requests.failed(PARTITION_ID);
        controller_requests.lost(PARTITION_ID);
        let batch = controller_requests.take();
        assert_eq!(
            (batch.failed, batch.lost),
            (vec![PARTITION_ID], vec![]),
            "without storage it is out"
        );
        controller_requests.finish_report(&[PARTITION_ID], true, vec![PARTITION_ID]);
        assert!(controller_requests.is_empty(), "an older word is not repeated");
        controller_requests.note_opened(PARTITION_ID);
        assert_eq!(controller_requests.take().lost, [PARTITION_ID], "it may come back");
        controller_requests.note_opened(PARTITION_ID);
        assert!(controller_requests.is_empty(), "it was never out");
    }
}
