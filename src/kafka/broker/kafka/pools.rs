//! The memory budgets and concurrency limits that all clients of a node share.

use super::batch_size::BatchSizeLimits;
use super::builders::ResponseBuilders;
use super::decoders::{Decoders, builder_threads};
use super::request_admission::RequestAdmission;
use super::responses::Responses;
use crate::kafka::tiered_storage::LOOKUPS_MAX;
use purlin_base::env::budget::Budget;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::types::memory::{MemoryBudget, Pool};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A request may name one topic, partition or other item for every this many bytes of the node's
/// memory budget. The entries of its response then take at most a quarter of that budget.
const BUDGET_BYTES_PER_ITEM: u64 = 1024;

/// A node's budgets and limits for serving Kafka requests.
#[derive(Debug)]
pub struct Pools {
    /// The memory that a request holds until its response is written.
    pub(super) requests: Budget,
    /// Limits the part of `requests` that incompletely received requests may take.
    pub(super) request_admission: RequestAdmission,
    /// The memory for responses on their way out.
    pub(super) responses: Responses,
    /// Limits the threads that build potentially large responses, such as a list of all groups.
    pub(super) builders: ResponseBuilders,
    /// The most topics, partitions and other small items that one request may name.
    pub(super) items_max: usize,
    /// The limits on the size of a record batch, which follow from the memory budget.
    pub(super) batch_sizes: BatchSizeLimits,
    /// Limits work that takes much memory or time, such as the validation of batches.
    pub(super) decoders: Decoders,
    /// Limits searches by timestamp in local partitions, which decompress on a blocking thread.
    pub(super) local_lookups: FairSemaphore,
    /// Limits searches by timestamp in tiered partitions, which mostly wait for the object store.
    pub(super) tiered_lookups: FairSemaphore,
    /// The number of connections that were closed to free memory, or for lack of it.
    pub(super) evictions: AtomicU64,
}

impl Default for Pools {
    fn default() -> Self {
        Self::new(MemoryBudget::default())
    }
}

impl Pools {
    /// The handle for running work that takes much memory or time, such as validation. `owner`
    /// names whom the work counts against when turns are shared out fairly.
    pub fn decoder<'a>(&'a self, owner: &'a str) -> super::Decoder<'a> {
        self.decoders.of(owner)
    }

    pub fn new(budget: MemoryBudget) -> Self {
        Self {
            requests: Budget::new(budget.share(Pool::REQUESTS)),
            request_admission: RequestAdmission::within(budget.share(Pool::REQUESTS)),
            responses: Responses::new(budget.share(Pool::RESPONSES)),
            builders: ResponseBuilders::new(builder_threads()),
            items_max: usize::try_from(budget.bytes() / BUDGET_BYTES_PER_ITEM)
                .unwrap_or(usize::MAX),
            batch_sizes: BatchSizeLimits::within(budget),
            decoders: Decoders::new(budget.share(Pool::DECODING)),
            local_lookups: FairSemaphore::new(8, 2),
            tiered_lookups: FairSemaphore::new(2 * LOOKUPS_MAX, LOOKUPS_MAX),
            evictions: AtomicU64::new(0),
        }
    }

    /// The bytes that are in use in each pool.
    pub fn memory(&self) -> [(Pool, usize); 3] {
        [
            (Pool::REQUESTS, self.requests.held()),
            (Pool::RESPONSES, self.responses.held()),
            (Pool::DECODING, self.decoders.held()),
        ]
    }

    /// The number of connections that were closed to free memory, or for lack of it.
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Ordering::Relaxed)
    }

    /// Resolves once requests have waited for memory for `FRAME_STEP_MS_MAX` and none of them has
    /// got any. Oversized requests also queue for a single permit. With `is_oversize`, a stall of
    /// that queue counts too.
    pub(super) async fn wait_for_request_stall(&self, is_oversize: bool) {
        self.request_admission.wait_for_stall(&self.requests, is_oversize).await;
    }

    /// Notes that a connection is closed because its response got no memory, and returns the
    /// reason.
    pub(super) fn refuse_response(&self, bytes: usize) -> String {
        self.evictions.fetch_add(1, Ordering::Relaxed);
        format!("there is no memory for its response of {bytes} bytes")
    }

    /// Notes that a slow connection is closed to free its memory, and returns the reason.
    pub(super) fn evict(&self, peer: SocketAddr) -> String {
        self.evictions.fetch_add(1, Ordering::Relaxed);
        let why = "it made too little progress while others waited for its memory";
        purlin_base::info!(%peer, why, "closing a client connection");
        why.to_owned()
    }
}
