//! One transactional id, with what its open transaction holds back in each partition.

use super::Finder;
use super::finder::age_ms;
use crate::admin::TransactionInfo;
use serde::Serialize;

/// A transactional id, as `purlin txn describe` and the web console show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Description {
    pub transactional_id: String,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator: i32,
    pub timeout_ms: i32,
    /// When the latest transaction began, in milliseconds since 1970.
    pub started_ms: Option<i64>,
    /// How long the current transaction has been open, or `None` if none is open.
    pub open_ms: Option<u64>,
    pub partitions: Vec<PartitionRow>,
}

/// One partition of an open transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionRow {
    pub topic: String,
    pub partition: i32,
    /// The offset of the transaction's first record, if it has one there that the caller may see.
    pub first_offset: Option<i64>,
    /// The number of offsets from there to the high watermark, or `None` if that is unknown.
    pub held_offsets: Option<i64>,
}

impl Description {
    /// Adds to a coordinator's view of a transactional id what the partitions' leaders know.
    pub async fn of(info: TransactionInfo, finder: Finder<'_>) -> Self {
        let places = Vec::from_iter(info.partitions);
        let holds = finder.in_partitions(&places).await;
        let mut partitions = Vec::new();
        for place in places {
            let here = holds.of_partition(&place.0, place.1);
            let own = here.iter().find(|hold| hold.producer_id == Some(info.producer_id));
            let is_known = holds.unchecked.binary_search(&place).is_err()
                && here.iter().all(|hold| hold.producer_id.is_some());
            partitions.push(PartitionRow {
                topic: place.0,
                partition: place.1,
                first_offset: own.map(|hold| hold.first_offset.0),
                held_offsets: own.map(|hold| hold.held_offsets()).or(is_known.then_some(0)),
            });
        }
        let started_ms = info.started.map(|time| time.0);
        Self {
            transactional_id: info.transactional_id,
            state: info.state,
            producer_id: info.producer_id.0,
            producer_epoch: info.producer_epoch.0,
            coordinator: info.coordinator.0,
            timeout_ms: info.timeout_ms,
            started_ms,
            open_ms: started_ms.filter(|_| !partitions.is_empty()).and_then(age_ms),
            partitions,
        }
    }
}
