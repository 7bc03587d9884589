//! A stopping node's part in planned changes of leader.

use super::admin::Vitals;
use crate::kafka::ClientSockets;
use crate::partition::Table;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// For a partition whose disk hangs. The others give up on their followers a little sooner.
const DRAIN_MAX: Duration = Duration::from_secs(6);
/// Without a quorum, the ISRs may list followers that have stopped.
const DRAIN_WITHOUT_QUORUM: Duration = Duration::from_secs(1);
const REDIRECT_MAX: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(1);

/// Leaves every acknowledged record with the replicas that may lead next, and lets them take over.
pub(super) async fn leave(vitals: &Vitals) {
    let given_up = async {
        vitals.quorum_lost().await;
        sleep(DRAIN_WITHOUT_QUORUM).await;
    };
    // The controller drains leaders too, but when all nodes stop at once it may be gone first.
    tokio::select! {
        _ = timeout(DRAIN_MAX, drain(&vitals.reconciler.table)) => {}
        () = given_up => {}
    }
    tokio::select! {
        () = vitals.broker.leave() => {}
        // Nobody is left to take over.
        () = vitals.quorum_lost() => {}
    }
    let is_confirmed = vitals.broker.standing().borrow().may_stop;
    vitals.metadata.collect_last_records(is_confirmed).await;
}

/// Stays a moment for connected producers, whose next write is then told the new leader. One that
/// finds the connection closed must ask for metadata, which franz-go does only once in 5 s.
pub(super) async fn redirect_producers(vitals: &Vitals, sockets: &ClientSockets) {
    let is_useful = || {
        let (image, own) = (vitals.metadata.image(), vitals.broker.node_id());
        let is_successor = |id| id != own && image.state().is_active(id);
        sockets.has_producers() && image.brokers().any(|broker| is_successor(broker.id))
    };
    if !vitals.broker.standing().borrow().may_stop || !is_useful() {
        return;
    }
    purlin_base::info!("directing producers to the new leaders");
    let useless = async {
        while is_useful() {
            sleep(20 * POLL).await;
        }
    };
    tokio::select! {
        _ = timeout(REDIRECT_MAX, useless) => {}
        () = vitals.quorum_lost() => {}
    }
}

async fn drain(table: &Table) {
    let mut pending = table.all();
    loop {
        pending.retain(|partition| !partition.prepare_stop());
        if pending.is_empty() {
            return;
        }
        sleep(POLL).await;
    }
}
