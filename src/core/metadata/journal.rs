//! This node's part in the cluster's history of events: it says who causes a change, queues the
//! events that happen outside the metadata, and writes each event's log line.
//!
//! A [`Cause`] belongs to the future that makes the change, as a tracing span does. Whatever that
//! future proposes, however indirectly, is attributed to it. A spawned task does not inherit it.
//!
//! Invariant: recording an event never waits and never fails. While the quorum is away, a bounded
//! queue holds the events, and the log has them in any case.

use crate::Image;
use crate::publisher::Publisher;
use crate::state::events::{Cause, Draft, Occurrence, node_list};
use crate::state::proposal::{Extension, Proposal};
use purlin_admin_api::events::{Actor, SubjectKind, kind};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_base::types::version::Feature;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// The most events that wait for the metadata quorum. Further ones are only logged and counted.
const QUEUED_MAX: usize = 1_000;
/// The most queued events in one Raft entry.
const BATCH_MAX: usize = 200;
/// An event that has been queued for this many milliseconds is reported as missing.
const OVERDUE_MS: i64 = 2_000;
/// An election within this many milliseconds of a controller's announcement is its handover.
const HANDOVER_MS_MAX: i64 = 3_000;

tokio::task_local! {
    static CAUSE: Cause;
}

impl Cause {
    /// The cause of the running future.
    pub fn current() -> Self {
        CAUSE.try_with(Self::clone).unwrap_or_default()
    }

    /// Attributes the changes that `work` makes to this cause.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CAUSE.scope(self, work)
    }
}

/// Whether the cluster keeps a history at the image's metadata version.
pub(crate) fn is_enabled(image: &Image) -> bool {
    image.state().metadata_version().supports(Feature::EventHistory)
}

/// The events of this node that are not in the history yet.
#[derive(Debug)]
pub(crate) struct Journal {
    node_id: NodeId,
    clock: Arc<dyn Clock>,
    publisher: Arc<Publisher>,
    queue: Mutex<Queue>,
    /// Signals that the queue has got an event.
    queued: Notify,
    /// The last controller to announce that it gives up its role, and the monotonic time of that.
    last_release: Mutex<Option<(NodeId, i64)>>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Occurrence>,
    /// How many events found the queue full.
    dropped: u64,
}

impl Journal {
    pub(crate) fn new(node_id: NodeId, clock: Arc<dyn Clock>, publisher: Arc<Publisher>) -> Self {
        Self {
            node_id,
            clock,
            publisher,
            queue: Mutex::default(),
            queued: Notify::new(),
            last_release: Mutex::default(),
        }
    }

    /// Adds the current cause to a proposal, if it can give events.
    pub(crate) fn attribute(&self, proposal: Proposal) -> Proposal {
        if !is_enabled(&self.publisher.image()) || !proposal.may_cause_events() {
            return proposal;
        }
        let origin = Cause::current().into_origin(self.node_id, self.clock.now());
        Extension::Caused(origin, Box::new(proposal)).into()
    }

    /// Logs an event, and queues it for the history.
    pub(crate) fn record(&self, cause: Cause, draft: Draft) {
        let occurrence = cause.into_origin(self.node_id, self.clock.now()).attribute(draft);
        log(&occurrence);
        if !is_enabled(&self.publisher.image()) {
            return;
        }
        let mut queue = self.queue.lock();
        if queue.waiting.len() < QUEUED_MAX {
            queue.waiting.push_back(occurrence);
            self.queued.notify_one();
        } else {
            queue.dropped += 1;
        }
    }

    /// Waits for queued events, and returns the oldest. They stay queued until [`Self::confirm`].
    pub(crate) async fn next_batch(&self) -> Vec<Occurrence> {
        loop {
            let batch: Vec<_> = self.queue.lock().waiting.iter().take(BATCH_MAX).cloned().collect();
            if !batch.is_empty() {
                return batch;
            }
            self.queued.notified().await;
        }
    }

    /// Removes the oldest `count` events, which the history has by now.
    pub(crate) fn confirm(&self, count: usize) {
        self.queue.lock().waiting.drain(..count);
    }

    /// How many events were dropped, or have waited for longer than a commit takes.
    pub(crate) fn unrecorded(&self) -> u64 {
        let now = self.clock.now();
        let is_overdue = |event: &&Occurrence| now.0.saturating_sub(event.time.0) > OVERDUE_MS;
        let queue = self.queue.lock();
        queue.waiting.iter().filter(is_overdue).count() as u64 + queue.dropped
    }

    /// Notes that a controller gives up its role.
    pub(crate) fn note_release(&self, controller: NodeId) {
        *self.last_release.lock() = Some((controller, self.clock.monotonic_ms()));
    }

    /// Records that this node, as the controller, has handed its role to `successor`.
    pub(crate) fn record_handover(&self, successor: NodeId) {
        let cause = Cause::current().unless_explained("the controller is leaving");
        self.record(cause, controller_change(Some(self.node_id), successor));
    }

    /// Records that this node has become the controller. A predecessor that handed over its role
    /// records that itself, because only it knows why.
    pub(crate) fn record_election(&self, predecessor: Option<NodeId>) {
        let release = self.last_release.lock().take();
        if release.is_some_and(|(node, at_ms)| {
            predecessor == Some(node) && self.clock.monotonic_ms() - at_ms < HANDOVER_MS_MAX
        }) {
            return;
        }
        let cause = match predecessor {
            Some(node) => {
                Cause::rule(format_args!("node {node} no longer responded to the voters"))
            }
            None => Cause::rule("the cluster had no controller, after a start or a lost quorum"),
        };
        self.record(cause, controller_change(predecessor, self.node_id));
    }
}

fn controller_change(from: Option<NodeId>, to: NodeId) -> Draft {
    let draft = Draft::new(kind::CONTROLLER_CHANGED, SubjectKind::Node, to);
    draft.was(from.map(|from| node_list(&[from]))).became(Some(node_list(&[to])))
}

/// Writes an event's line. The log formats quote and escape its texts, which clients may choose.
pub(crate) fn log(occurrence: &Occurrence) {
    let Draft { kind, subject, detail, from, to, reason, .. } = &occurrence.draft;
    let (user, host, client_id) = match &occurrence.actor {
        Actor::User { name, host, client_id } => {
            (Some(name.as_str()), Some(host.as_str()), client_id.as_deref())
        }
        Actor::Cluster { .. } => (None, None, None),
    };
    let subject = format!("{} {}", format!("{:?}", subject.kind).to_lowercase(), subject.name);
    purlin_base::info!(
        kind = kind.as_str(),
        subject = subject.trim_end(),
        detail = detail.as_deref(),
        from = from.as_deref(),
        to = to.as_deref(),
        user,
        host,
        client_id,
        reason = reason.as_deref(),
        "cluster event"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Delta;
    use crate::state::tests::versions::founded;
    use purlin_base::env::clock::SystemClock;
    use purlin_base::types::ClusterId;
    use purlin_base::types::version::MetadataVersion;

    fn journal(version: MetadataVersion) -> Journal {
        let publisher = Publisher::new(ClusterId([1; 16]));
        publisher.publish(founded(version).state, 1, Delta::default());
        Journal::new(NodeId(1), Arc::new(SystemClock), publisher)
    }

    fn deleted_group(number: usize) -> Draft {
        Draft::new(kind::GROUP_DELETED, SubjectKind::Group, number)
    }

    #[tokio::test]
    async fn a_full_queue_counts_what_it_drops_and_keeps_a_batch_until_it_is_confirmed() {
        let journal = journal(MetadataVersion::LATEST);
        (0..QUEUED_MAX + 5)
            .for_each(|number| journal.record(Cause::default(), deleted_group(number)));
        journal.queue.lock().waiting.iter_mut().for_each(|event| event.time.0 += 60_000);
        assert_eq!(journal.unrecorded(), 5, "an event on its way is not missing");
        journal.queue.lock().waiting.iter_mut().for_each(|event| event.time.0 -= 120_000);
        assert_eq!(journal.unrecorded(), QUEUED_MAX as u64 + 5);
        let batch = journal.next_batch().await;
        assert_eq!(journal.next_batch().await, batch);
        journal.confirm(batch.len());
        assert_eq!(journal.next_batch().await[0].draft, deleted_group(BATCH_MAX));
        assert_eq!(journal.unrecorded(), (QUEUED_MAX + 5 - BATCH_MAX) as u64);
    }

    #[test]
    fn a_successor_records_its_election_only_if_the_role_was_not_handed_to_it() {
        let journal = journal(MetadataVersion::LATEST);
        let queued_after_election = |released: i32| {
            journal.note_release(NodeId(released));
            journal.record_election(Some(NodeId(2)));
            journal.queue.lock().waiting.len()
        };
        assert_eq!([queued_after_election(2), queued_after_election(3)], [0, 1]);
    }

    #[test]
    fn nothing_that_the_previous_release_cannot_read_is_proposed_before_the_upgrade() {
        let proposal = || Proposal::from(Extension::MoveLeaders(Vec::new()));
        let old = journal(MetadataVersion::PREVIOUS);
        old.record(Cause::default(), deleted_group(0));
        assert!(old.queue.lock().waiting.is_empty());
        assert_eq!(old.attribute(proposal()), proposal());
        assert_ne!(journal(MetadataVersion::LATEST).attribute(proposal()), proposal());
    }
}
