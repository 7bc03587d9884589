//! What this node's partitions want from the controller: other ISRs, and to be rid of replicas
//! whose storage failed. Gathered, and proposed in batches.
//!
//! Invariants:
//! - At most one batch is under way, so the wishes of a partition are proposed in order.
//! - A wish that was refused for certain is handed back to its partition. One whose fate is unknown
//!   is proposed again as it was: the leader counts with the union meanwhile, and if the change did
//!   happen, the newer partition epoch refuses the repetition.

use super::broker::Broker;
use super::counts::Counts;
use super::evidence::{self, Evidence};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionIndex, TopicId};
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

/// ISR changes and storage failures that go to the controller in one command.
const ISR_CHANGES_PER_COMMAND_MAX: usize = 10_000;

/// How long one batch may take before its fate counts as unknown.
const ANSWER: Duration = Duration::from_secs(3);
/// Before what failed is proposed again.
const PAUSE: Duration = Duration::from_millis(50);

type Place = (TopicId, PartitionIndex);

/// The wishes that wait.
#[derive(Debug, Default)]
pub(super) struct Petitions {
    waiting: Mutex<Waiting>,
    soon: Notify,
    /// Changes whenever failures were answered.
    told: watch::Sender<()>,
    pub(super) counts: Counts,
    pub(super) evidence: Arc<Evidence>,
    pub(super) commits: super::commits::Wanted,
}

/// Bounded by the partitions of this node: a newer wish replaces the older one.
#[derive(Debug, Default)]
struct Waiting {
    isr: BTreeMap<Place, IsrProposal>,
    /// Replicas without storage.
    failed: BTreeSet<Place>,
    /// Replicas that lack records which they once had on disk.
    lost: BTreeSet<Place>,
    /// Replicas that failed and were not opened again. Of those nothing milder is told.
    out: BTreeSet<Place>,
    /// What is being told of both. Asked again until it is answered.
    telling: BTreeSet<Place>,
}

impl Waiting {
    /// A replica lacks records, unless it lacks everything.
    fn lose(&mut self, place: Place) {
        if !self.out.contains(&place) {
            self.lost.insert(place);
        }
    }
}

/// What waits, taken out to be proposed.
struct Batch {
    isr: Vec<(Place, IsrProposal)>,
    failed: Vec<Place>,
    lost: Vec<Place>,
}

/// The part of a batch that goes into one command.
#[derive(Debug)]
pub(super) enum Request {
    Failures { places: Vec<Place>, usable: bool },
    Isrs(Vec<(Place, IsrProposal)>),
}

impl Request {
    pub(super) fn command(&self, node_id: NodeId, broker_epoch: BrokerEpoch) -> Command {
        match self {
            Self::Failures { places, usable } => Command::ReplicasFailed(ReplicasFailed {
                node_id,
                broker_epoch,
                partitions: places.clone(),
                usable: *usable,
            }),
            Self::Isrs(wishes) => {
                let asker = (node_id, broker_epoch);
                let changes = wishes.iter().map(|(at, wish)| change(asker, *at, wish)).collect();
                Command::AlterPartitions(AlterPartitions { node_id, broker_epoch, changes })
            }
        }
    }
}

/// What came of a batch.
pub(super) enum Fate<T> {
    /// One outcome for each item.
    Answered(T),
    /// It certainly did not happen.
    NotDone,
    /// Nobody knows.
    Unknown,
}

impl Petitions {
    /// A leader wants another ISR.
    pub(super) fn isr(&self, place: Place, proposal: IsrProposal) {
        self.waiting.lock().isr.insert(place, proposal);
        self.soon.notify_one();
    }

    /// A replica lost its storage.
    pub(super) fn failed(&self, place: Place) {
        let mut waiting = self.waiting.lock();
        waiting.failed.insert(place);
        waiting.lost.remove(&place);
        waiting.out.insert(place);
        drop(waiting);
        self.soon.notify_one();
    }

    /// A replica lacks records that it once had on disk: it must not be elected for them.
    pub(super) fn lost(&self, place: Place) {
        self.waiting.lock().lose(place);
        self.soon.notify_one();
    }

    /// A replica was opened. If it had failed before, it may be in sync again once it holds everything.
    pub(super) fn opened(&self, place: Place) {
        if self.waiting.lock().out.remove(&place) {
            self.lost(place);
        }
    }

    /// A topic is gone, and what was wrong with its replicas with it.
    pub(super) fn forget(&self, topic: TopicId) {
        self.waiting.lock().out.retain(|(of, _)| *of != topic);
    }

    fn take(&self) -> Batch {
        let mut waiting = self.waiting.lock();
        let mut isr = Vec::new();
        while isr.len() < ISR_CHANGES_PER_COMMAND_MAX
            && let Some(first) = waiting.isr.pop_first()
        {
            isr.push(first);
        }
        let failed = first_of(&mut waiting.failed);
        let lost = first_of(&mut waiting.lost);
        waiting.telling.extend(failed.iter().chain(&lost));
        Batch { isr, failed, lost }
    }

    /// Takes the next batch. Its requests must be proposed in order, each followed by
    /// [`Self::completed`].
    pub(super) fn requests(&self) -> Vec<Request> {
        let Batch { isr, failed, lost } = self.take();
        // Failures first: they move leaderships, which settles the wishes of those partitions.
        [(failed, false), (lost, true)]
            .into_iter()
            .filter(|(places, _)| !places.is_empty())
            .map(|(places, usable)| Request::Failures { places, usable })
            .chain((!isr.is_empty()).then_some(Request::Isrs(isr)))
            .collect()
    }

    /// Handles the outcome of a request that was proposed at the image `before`. Returns false if
    /// any of it was queued again.
    pub(super) fn completed(
        &self,
        request: Request,
        fate: Fate<Response>,
        table: &Table,
        before: &Image,
    ) -> bool {
        match request {
            Request::Failures { places, usable } => {
                let again = told_again(&places, fate);
                let done = again.is_empty();
                self.told(&places, usable, again);
                done
            }
            Request::Isrs(wishes) => isrs_completed(self, wishes, fate, table, before),
        }
    }

    /// Puts wishes back, unless their partition has a newer one by now.
    fn put_back(&self, wishes: Vec<(Place, IsrProposal)>) {
        let mut waiting = self.waiting.lock();
        for (place, proposal) in wishes {
            waiting.isr.entry(place).or_insert(proposal);
        }
    }

    fn is_empty(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.isr.is_empty() && waiting.failed.is_empty() && waiting.lost.is_empty()
    }

    /// These were told, but for those that have to be told again.
    fn told(&self, places: &[Place], usable: bool, again: Vec<Place>) {
        {
            let mut waiting = self.waiting.lock();
            for place in places {
                waiting.telling.remove(place);
            }
            for place in again {
                if usable {
                    waiting.lose(place);
                } else {
                    waiting.failed.insert(place);
                }
            }
        }
        self.told.send_replace(());
    }

    /// Waits until the controller has answered for every failure and loss that was found so far.
    /// Before that this node must not say that it is ready: it could be elected for what it lost.
    pub(super) async fn all_told(&self) {
        let mut news = self.told.subscribe();
        while !self.is_all_told() && news.changed().await.is_ok() {}
    }

    pub(super) fn is_all_told(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.failed.is_empty() && waiting.lost.is_empty() && waiting.telling.is_empty()
    }
}

fn first_of(places: &mut BTreeSet<Place>) -> Vec<Place> {
    let mut first = Vec::new();
    while first.len() < ISR_CHANGES_PER_COMMAND_MAX
        && let Some(place) = places.pop_first()
    {
        first.push(place);
    }
    first
}

/// Proposes what waits, batch by batch, and reports leaderless logs, until the shutdown.
pub(super) async fn carry(
    petitions: Arc<Petitions>,
    broker: Arc<Broker>,
    table: Arc<Table>,
    shutdown: Shutdown,
) {
    tokio::join!(
        evidence::report(&petitions.evidence, &broker, &table, shutdown.clone()),
        super::commits::record(&petitions.commits, &table, &broker.metadata, shutdown.clone()),
        propose_batches(&petitions, &broker, &table, shutdown),
    );
}

async fn propose_batches(
    petitions: &Petitions,
    broker: &Broker,
    table: &Table,
    mut shutdown: Shutdown,
) {
    loop {
        if petitions.is_empty() {
            tokio::select! {
                () = shutdown.wait() => return,
                () = petitions.soon.notified() => {}
            }
        }
        let mut again = false;
        for request in petitions.requests() {
            let before = broker.metadata.image();
            let command = request.command(broker.node_id(), broker.epoch());
            let fate = propose(&broker.metadata, command).await;
            again |= !petitions.completed(request, fate, table, &before);
        }
        if again && !super::maintenance::sleep(PAUSE, &mut shutdown).await {
            return;
        }
    }
}

/// Gives whether everything was answered.
fn isrs_completed(
    petitions: &Petitions,
    wishes: Vec<(Place, IsrProposal)>,
    fate: Fate<Response>,
    table: &Table,
    before: &Image,
) -> bool {
    let refuse = |(topic, partition): Place, wish: &IsrProposal| {
        if let Some(partition) = table.by_id(topic, partition) {
            partition.isr_refused(wish.partition_epoch);
        }
    };
    match fate {
        Fate::Answered(Response::AlterPartitions(results)) => {
            for ((place, wish), result) in wishes.iter().zip(results) {
                match result {
                    // What was agreed comes with the metadata.
                    Ok(_) => count(petitions, before, *place, wish),
                    Err(refusal) => {
                        purlin_base::debug!(topic = %place.0, partition = %place.1, %refusal, "no other ISR");
                        petitions.counts.isr_refused.add_one();
                        // Otherwise this may answer a repetition of what was done.
                        if refusal.kind.settles_isr_change() {
                            refuse(*place, wish);
                        }
                    }
                }
            }
            true
        }
        Fate::Answered(other) => {
            unreachable!("invariant: AlterPartitions is answered in kind, not {other:?}")
        }
        Fate::NotDone | Fate::Unknown => {
            petitions.put_back(wishes);
            false
        }
    }
}

/// Counts what a change did to the size of an ISR.
fn count(petitions: &Petitions, before: &Image, (topic, partition): Place, wish: &IsrProposal) {
    let known = before.topic_by_id(topic).and_then(|topic| topic.partition(partition));
    match known.map(|known| known.isr.len().cmp(&wish.isr.len())) {
        Some(std::cmp::Ordering::Greater) => petitions.counts.isr_shrinks.add_one(),
        Some(std::cmp::Ordering::Less) => petitions.counts.isr_expands.add_one(),
        _ => {}
    }
}

fn change(
    (me, own_epoch): (NodeId, BrokerEpoch),
    (topic_id, partition): Place,
    wish: &IsrProposal,
) -> IsrChange {
    let member = |(node, epoch): &(_, Option<BrokerEpoch>)| {
        let own = (*node == me).then_some(own_epoch);
        // A member without a registration is refused, as it should be.
        (*node, own.or(*epoch).unwrap_or(BrokerEpoch(-1)))
    };
    IsrChange {
        topic_id,
        partition,
        leader_epoch: wish.leader_epoch,
        partition_epoch: wish.partition_epoch,
        isr: wish.isr.iter().map(member).collect(),
        lost: wish.lost.clone(),
        recovery: LeaderRecoveryState::Recovered,
    }
}

/// What has to be told again. Said twice it changes nothing more.
fn told_again(failed: &[Place], fate: Fate<Response>) -> Vec<Place> {
    let results = match fate {
        Fate::Answered(Response::ReplicasFailed(results)) => results,
        Fate::Answered(other) => {
            unreachable!("invariant: ReplicasFailed is answered in kind, not {other:?}")
        }
        Fate::NotDone | Fate::Unknown => return failed.to_vec(),
    };
    let mut again = Vec::new();
    for (place, result) in failed.iter().zip(results) {
        match result {
            Ok(()) => {}
            // A newer registration of this process knows nothing of it.
            Err(refusal)
                if matches!(
                    refusal.kind,
                    RefusalKind::StaleBrokerEpoch | RefusalKind::BrokerNotRegistered
                ) =>
            {
                again.push(*place);
            }
            Err(refusal) => {
                let (topic, partition) = place;
                purlin_base::warn!(%topic, %partition, %refusal, "a failed replica stays as it is");
            }
        }
    }
    again
}

async fn propose(metadata: &Handle, command: Command) -> Fate<Response> {
    match tokio::time::timeout(ANSWER, metadata.propose(command)).await {
        Ok(Ok(response)) => Fate::Answered(response),
        Ok(Err(
            error @ (purlin_metadata::Error::NotController { .. }
            | purlin_metadata::Error::Overloaded),
        )) => {
            purlin_base::debug!(%error, "the controller was not reached");
            Fate::NotDone
        }
        Ok(Err(error)) => {
            purlin_base::debug!(%error, "whether the ISRs changed is not known");
            Fate::Unknown
        }
        Err(_) => Fate::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_metadata::state::Refusal;

    const PLACE: Place = (TopicId([3; 16]), PartitionIndex(0));

    fn is_all_told(petitions: &Petitions) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let waiting =
            async { tokio::time::timeout(Duration::ZERO, petitions.all_told()).await.is_ok() };
        runtime.expect("a runtime").block_on(waiting)
    }

    /// The first time nobody takes it, the second time its fate is unknown, the third time the
    /// process has a newer registration.
    #[test]
    fn a_node_is_not_ready_before_the_controller_knows_what_it_lost() {
        let petitions = Petitions::default();
        assert!(is_all_told(&petitions));
        petitions.lost(PLACE);
        let stale = Err(Refusal::new(RefusalKind::StaleBrokerEpoch, "registered anew"));
        let stale = Fate::Answered(Response::ReplicasFailed(vec![stale]));
        for fate in [Fate::NotDone, Fate::Unknown, stale] {
            assert!(!is_all_told(&petitions));
            let batch = petitions.take();
            assert_eq!(batch.lost, [PLACE], "it is told again");
            assert!(!is_all_told(&petitions), "no answer yet");
            petitions.told(&batch.lost, true, told_again(&batch.lost, fate));
        }
        assert!(!is_all_told(&petitions));
        let batch = petitions.take();
        let fate = Fate::Answered(Response::ReplicasFailed(vec![Ok(())]));
        petitions.told(&batch.lost, true, told_again(&batch.lost, fate));
        assert!(is_all_told(&petitions) && petitions.is_empty());
    }

    #[test]
    fn the_last_word_on_a_replica_is_what_became_of_it_last() {
        let petitions = Petitions::default();
        petitions.lost(PLACE);
        petitions.failed(PLACE);
        petitions.lost(PLACE);
        let batch = petitions.take();
        assert_eq!((batch.failed, batch.lost), (vec![PLACE], vec![]), "without storage it is out");
        petitions.told(&[PLACE], true, vec![PLACE]);
        assert!(petitions.is_empty(), "an older word is not repeated");
        petitions.opened(PLACE);
        assert_eq!(petitions.take().lost, [PLACE], "it may come back");
        petitions.opened(PLACE);
        assert!(petitions.is_empty(), "it was never out");
    }
}
