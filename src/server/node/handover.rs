//! A stopping node's part in planned changes of leader.

use super::running::Services;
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
pub(super) async fn leave(services: &Services) {
    let given_up = async {
        services.quorum_lost().await;
        sleep(DRAIN_WITHOUT_QUORUM).await;
    };
    // The controller drains leaders too, but when all nodes stop at once it may be gone first.
    tokio::select! {
        _ = timeout(DRAIN_MAX, drain(&services.reconciler.table)) => {}
        () = given_up => {}
    }
    tokio::select! {
        () = services.broker.leave() => {}
        // Nobody is left to take over.
        () = services.quorum_lost() => {}
    }
    let is_confirmed = services.broker.standing().borrow().may_stop;
    services.metadata.collect_last_records(is_confirmed).await;
}

/// Stays a moment for connected producers, whose next write is then told the new leader. One that
/// finds the connection closed must ask for metadata, which franz-go does only once in 5 s.
pub(super) async fn redirect_producers(services: &Services, sockets: &ClientSockets) {
    let is_useful = || {
        let (image, own) = (services.metadata.image(), services.broker.node_id());
        let is_successor = |id| id != own && image.state().is_active(id);
        sockets.has_producers() && image.brokers().any(|broker| is_successor(broker.id))
    };
    if !services.broker.standing().borrow().may_stop || !is_useful() {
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
        () = services.quorum_lost() => {}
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
