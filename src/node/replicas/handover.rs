//! A node's part in planned changes of leader: responds to the controller, and carries out the
//! steps of its own [`StopSequence`]. A stopping leader *seals* its partitions, so that they accept
//! no more writes, and waits for each *backlog*: the records that its followers still lack.

use super::outage::QuorumMonitor;
use super::reconcile::Reconciler;
use crate::limits::STOP_MS_MAX;
use crate::membership::broker::Broker;
use purlin_base::env::spawn;
use purlin_base::types::NodeId;
use purlin_broker::kafka::ClientSockets;
use purlin_metadata::state::handover::Transfer;
use purlin_metadata::state::handover::preparation::{HandoverRequest, Readiness};
use purlin_metadata::state::handover::stop::{Backlog, StopFacts, StopSequence, StopStep};
use purlin_replication::partition::{Partition, Table};
use purlin_replication::replica::seal::Drain;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long a stopping node waits until others lead what it led.
const LEAVE_MS_MAX: u64 = 10_000;

/// The longest time for which a stopping node keeps directing producers to the new leaders.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two checks of the stop's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After this time, a handover is polled less often, and prepares for the process to be killed: see
/// `save_promised_offsets`.
const SLOW_HANDOVER: Duration = Duration::from_secs(1);

/// The stage of a stopping node's last upload to the tiered storage bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upload {
    /// The upload waits for the leaderships to move.
    Held,
    Running,
    /// The upload has ended, or is not needed.
    Finished,
}

/// Answers the controller whether a partition's leadership can move to its successor now. Returns
/// `None` if this node has no replica of the partition.
pub fn readiness(
    table: &Table,
    request: HandoverRequest,
    transfer: &Transfer,
) -> Option<Readiness> {
    let Transfer { topic_id, partition, leader_epoch, successor, .. } = *transfer;
    let replica = table.by_id(topic_id, partition)?;
    let drain = match request {
        HandoverRequest::Approach => replica.handover().approach(leader_epoch, successor),
        HandoverRequest::Drain => replica.handover().hand_over(leader_epoch, successor),
        HandoverRequest::Collect(registration) => {
            replica.handover().collect(leader_epoch, (successor, registration))
        }
    };
    Some(match drain {
        Drain::Done => Readiness::Ready,
        Drain::Pending => Readiness::Pending,
        Drain::Behind => Readiness::Unready,
    })
}

/// The sequence of a stop that begins at `now_ms`.
#[must_use]
pub fn stop_sequence(node: NodeId, now_ms: u64) -> StopSequence {
    StopSequence::new(node, now_ms, STOP_MS_MAX, LEAVE_MS_MAX)
}

/// Seals the partitions of a stopping node, and watches their followers.
#[derive(Debug)]
pub struct Backlogs {
    /// Each replica with its last known backlog. The replicas that this node only follows are
    /// included, because it may still be elected their leader during the stop.
    replicas: Vec<(Arc<Partition>, Option<Backlog>)>,
}

impl Backlogs {
    /// Watches all replicas in `table`. Nothing is sealed before the first poll.
    #[must_use]
    pub fn of(table: &Table) -> Self {
        Self { replicas: table.all().into_iter().map(|replica| (replica, None)).collect() }
    }

    /// Seals the partitions that this node leads, and returns their backlogs. It never blocks.
    pub fn poll(&mut self) -> Vec<Backlog> {
        for (replica, last_backlog) in &mut self.replicas {
            let partition = replica.topic_partition().partition;
            let backlog = |missing| Backlog { topic_id: replica.topic_id(), partition, missing };
            match replica.handover().prepare_stop() {
                Poll::Ready(missing) => *last_backlog = missing.map(Some).map(backlog),
                // A replica whose lock is busy keeps its last known backlog. With many busy
                // replicas some lock is always taken, so otherwise no poll would ever know all
                // backlogs.
                Poll::Pending => {
                    *last_backlog = last_backlog.take().or_else(|| Some(backlog(None)))
                }
            }
        }
        self.replicas.iter().filter_map(|(_, last_backlog)| last_backlog.clone()).collect()
    }
}

/// Waits for the next leaders to have every acknowledged record, and hands the leaderships over.
pub(crate) async fn leave(
    broker: &Broker,
    reconciler: &Arc<Reconciler>,
    quorum: &QuorumMonitor,
    upload: &watch::Sender<Upload>,
) {
    let began = Instant::now();
    let mut sequence = stop_sequence(broker.node_id(), 0);
    let mut backlogs = Backlogs::of(&reconciler.table);
    let mut is_slow = false;
    loop {
        let image = broker.metadata.image();
        let voters = broker.metadata.status().voters;
        let status = broker.status().borrow().clone();
        let facts = StopFacts {
            state: image.state(),
            voters: &voters,
            backlogs: &backlogs.poll(),
            has_quorum: !quorum.is_without_quorum() && status.exit_reason.is_none(),
            may_stop: status.may_stop,
            is_last_upload_done: *upload.borrow() == Upload::Finished,
        };
        match sequence.next(began.elapsed().as_millis() as u64, &facts) {
            StopStep::Wait => {}
            StopStep::PassOn(transfers) => {
                warn_of_losses(&facts, began);
                broker.metadata.handover().pass_on(transfers).await;
            }
            StopStep::StartLastUpload => allow_last_upload(upload),
            StopStep::RequestStop => {
                warn_of_losses(&facts, began);
                broker.request_stop();
            }
            StopStep::Collect(collection) => {
                if !status.may_stop && facts.has_quorum {
                    purlin_base::warn!(
                        "the controller did not take over what this node leads in {LEAVE_MS_MAX} ms"
                    );
                }
                return broker.metadata.handover().collect_last_records(collection).await;
            }
        }
        if !is_slow && began.elapsed() >= SLOW_HANDOVER {
            is_slow = true;
            save_promised_offsets(reconciler, facts.backlogs).await;
        }
        sleep(if is_slow { 20 * POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Lets the last upload to the bucket begin, if it is still held back.
pub(crate) fn allow_last_upload(upload: &watch::Sender<Upload>) {
    upload.send_modify(|stage| {
        if *stage == Upload::Held {
            *stage = Upload::Running;
        }
    });
}

/// Writes the `promised-offsets` file, which lists the records that this leader has acknowledged
/// but not committed. If the next leader lacks them, the file lets this node keep a copy when it
/// later truncates its log. The file is written before the handover ends, because a supervisor may
/// kill the process before the followers have caught up.
async fn save_promised_offsets(reconciler: &Arc<Reconciler>, backlogs: &[Backlog]) {
    let partitions = backlogs.iter().filter(|backlog| !backlog.is_drained()).count();
    if partitions > 0 {
        purlin_base::info!(partitions, "waiting up to {STOP_MS_MAX} ms for followers to catch up");
        let reconciler = Arc::clone(reconciler);
        let record = spawn::blocking("promised offsets", move || reconciler.record_promised());
        let _ = timeout(SLOW_HANDOVER, record).await;
    }
}

/// If the stop has given up waiting, warns of each partition whose followers all lack records.
fn warn_of_losses(facts: &StopFacts<'_>, began: Instant) {
    let is_given_up = !facts.has_quorum || began.elapsed() >= Duration::from_millis(STOP_MS_MAX);
    for backlog in facts.backlogs.iter().filter(|_| is_given_up) {
        let followers = backlog.missing.iter().flat_map(|(_, followers)| followers);
        let offsets = followers.map(|(_, count)| *count).min().filter(|count| *count > 0);
        if let Some((offsets, topic)) = offsets.zip(facts.state.topic_by_id(backlog.topic_id)) {
            purlin_base::warn!(
                topic = %topic.name, partition = %backlog.partition, offsets,
                "no follower caught up before the stop; if one of them leads, it lacks the last records \
                 written with acks=1"
            );
        }
    }
}

/// Keeps serving connected producers briefly, so that their next write learns the new leader. A
/// producer that finds the connection closed must ask for metadata, which franz-go does only once
/// in 5 s.
pub(crate) async fn redirect_producers(
    broker: &Broker,
    quorum: &QuorumMonitor,
    sockets: &ClientSockets,
) {
    let has_producers_to_redirect = || {
        let image = broker.metadata.image();
        let own = broker.node_id();
        let is_successor = |id| id != own && image.state().is_active(id);
        sockets.has_producers() && image.brokers().any(|other| is_successor(other.id))
    };
    if !broker.status().borrow().may_stop || !has_producers_to_redirect() {
        return;
    }
    purlin_base::info!("directing producers to the new leaders");
    let until_redirected = async {
        while has_producers_to_redirect() {
            sleep(20 * POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        _ = timeout(REDIRECT_TIMEOUT, until_redirected) => {}
        () = quorum.quorum_lost() => {}
    }
}
