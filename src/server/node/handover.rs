//! A stopping node's part in planned changes of leader.

use super::admin::Vitals;
use crate::partition::Table;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// For a partition whose disk hangs. The others give up on their followers a little sooner.
const DRAIN_MAX: Duration = Duration::from_secs(6);
/// Without a quorum, the ISRs may list followers that have stopped.
const DRAIN_WITHOUT_QUORUM: Duration = Duration::from_secs(1);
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
