//! Reads the end offsets for a backup at a moment when no transaction is committing.
//!
//! A commit writes a marker to each of its partitions. End offsets that are read during the commit
//! may include only some of the markers. A restore aborts the transaction in each partition that
//! lacks the marker, so the transaction would be only partly committed.

use super::format::Snapshot;
use super::{Meter, Session};
use crate::limits::COMMIT_WAIT_MS;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::describe_transactions::DescribeTransactionsRequest;
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, ProducerEpoch, ProducerId};
use purlin_client_core::Error;
use purlin_client_core::bulk::{PARTITIONS_PER_REQUEST, check};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a backup looks for a moment in which no transaction commits.
const ATOMIC_CAPTURE_MS: u64 = 5_000;

pub(super) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The pause between two attempts to read the end offsets.
const PAUSE: Duration = Duration::from_millis(5);

/// The latest transaction of a transactional id. Any commit changes it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TransactionStatus {
    producer: (ProducerId, ProducerEpoch),
    state: String,
    start_ms: i64,
}

impl TransactionStatus {
    fn is_committing(&self) -> bool {
        self.state == "PrepareCommit"
    }
}

type TransactionStatuses = BTreeMap<String, TransactionStatus>;

/// The statuses of the transactional ids that redrives use. A redrive returns a share group's dead
/// letters to their queue, and the status of its transactional id changes before each batch that it
/// moves.
pub(super) struct RedriveStatuses(TransactionStatuses);

impl RedriveStatuses {
    /// Returns a share group of the snapshot whose redrive may have begun to move a batch since the
    /// statuses `earlier` were read.
    pub(super) fn running_since<'a>(
        &self,
        earlier: &Self,
        snapshot: &'a Snapshot,
    ) -> Option<&'a str> {
        let saved = snapshot.share_groups.iter().filter(|group| !group.partitions.is_empty());
        saved.map(|group| group.name.as_str()).find(|group| {
            let id = format!("{REDRIVE_PREFIX}{group}");
            self.0.get(&id).is_some_and(|transaction| {
                transaction.is_committing() || earlier.0.get(&id) != Some(transaction)
            })
        })
    }
}

/// Warns if the snapshot may include a commit in only some of the transaction's partitions.
pub(super) fn warn_unless_atomic(snapshot: &Snapshot, meter: &Meter<'_>) {
    if !snapshot.atomic {
        meter.warn(format!(
            "transactions were active or hidden by ACLs while snapshot {} was taken; it may hold \
             a commit in only some of a transaction's partitions",
            snapshot.number
        ));
    }
}

impl Session<'_> {
    /// Repeats `read` until no commit overlaps it, for a limited time. Returns the last result, and
    /// whether no commit overlapped it. Either way, that result includes all markers of the commits
    /// that began before this call.
    pub(super) async fn read_between_commits<T>(
        &self,
        read: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, bool), Error> {
        let begun = Instant::now();
        let mut before = self.statuses().await?;
        // `earlier` keeps the commits that were under way at the start. They must all finish before
        // a result is returned.
        let mut earlier = before.clone();
        earlier.retain(|_, status| status.is_committing());
        loop {
            let result = read().await?;
            let after = self.statuses().await?;
            let atomic = before == after && !after.values().any(TransactionStatus::is_committing);
            match earlier.keys().next() {
                None if atomic || begun.elapsed() >= Duration::from_millis(ATOMIC_CAPTURE_MS) => {
                    return Ok((result, atomic));
                }
                Some(id) if begun.elapsed() >= Duration::from_millis(COMMIT_WAIT_MS) => {
                    let what = format!("waiting for transaction '{id}' to finish its commit");
                    return Err(Error::refused(what, ErrorCode::RequestTimedOut, None));
                }
                _ => {}
            }
            tokio::time::sleep(PAUSE).await;
            before = self.statuses().await?;
            earlier.retain(|id, status| before.get(id) == Some(status));
        }
    }

    /// Reads the current statuses of the redrives' transactional ids.
    pub(super) async fn redrives(&self) -> Result<RedriveStatuses, Error> {
        let mut all = self.retrying(Some(&[]), async || self.statuses().await).await?;
        all.retain(|id, _| id.starts_with(REDRIVE_PREFIX));
        Ok(RedriveStatuses(all))
    }

    /// Reads the status of every transactional id from all coordinators.
    async fn statuses(&self) -> Result<TransactionStatuses, Error> {
        let list = async |coordinators: Vec<NodeId>| {
            let lists = coordinators.into_iter().map(|node| self.statuses_at(node));
            Ok(futures::future::try_join_all(lists).await?.into_iter().flatten().collect_tree())
        };
        self.query_coordinators(TRANSACTIONS_TOPIC, list).await
    }

    async fn statuses_at(&self, node: NodeId) -> Result<TransactionStatuses, Error> {
        let what = || format!("listing the transactions of broker {node}");
        let listed = match self.call(node, &ListTransactionsRequest::default()).await {
            // The broker's release does not support transactions.
            Err(Error::Unsupported { .. }) => return Ok(TransactionStatuses::new()),
            listed => listed?,
        };
        check(listed.error_code, None, what)?;
        let mut statuses = TransactionStatuses::new();
        for rows in listed.transaction_states.chunks(PARTITIONS_PER_REQUEST) {
            let ids: Vec<Str> = rows.iter().map(|row| row.transactional_id.clone()).collect();
            let request =
                DescribeTransactionsRequest { transactional_ids: ids, ..Default::default() };
            for row in self.call(node, &request).await?.transaction_states {
                if row.error_code == ErrorCode::TransactionalIdNotFound {
                    continue;
                }
                check(row.error_code, None, what)?;
                let status = TransactionStatus {
                    producer: (row.producer_id, row.producer_epoch),
                    state: row.transaction_state.to_string(),
                    start_ms: row.transaction_start_time_ms,
                };
                statuses.insert(row.transactional_id.to_string(), status);
            }
        }
        Ok(statuses)
    }
}
