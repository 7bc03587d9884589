//! The sessions, concurrency limits and caches that all web console requests on a node share.

use super::Host;
use super::cached::Cached;
use super::searches::Searches;
use super::session::Sessions;
use super::traffic::Traffic;
use crate::limits::console::METADATA_AGE_MS;
use purlin_admin_api::queues::ClusterQueues;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::shutdown::Shutdown;
use purlin_client_core::redrive::Counter;
use std::convert::Infallible;
use std::sync::Arc;

/// The most requests that read or encode records at once. One user may run all but one of them.
const RECORD_READS_MAX: usize = 4;

/// The state that requests share.
pub(super) struct Console {
    /// The console's access to the node that it runs on.
    pub(super) host: Arc<dyn Host>,
    pub(super) sessions: Sessions,
    /// Limits the requests that read or encode records at once.
    pub(super) record_reads: FairSemaphore,
    /// The state of users' searches through records.
    pub(super) searches: Searches,
    /// Counts the dead letters of share groups, and remembers how far it has read.
    pub(super) dead_letters: Counter,
    pub(super) traffic: Traffic,
    /// The cached result of the method `queues`.
    queues: Cached<ClusterQueues>,
}

impl Console {
    pub(super) fn new(host: Arc<dyn Host>, shutdown: Shutdown) -> Self {
        Self {
            host,
            sessions: Sessions::new(),
            record_reads: FairSemaphore::new(RECORD_READS_MAX, RECORD_READS_MAX - 1),
            searches: Searches::new(shutdown),
            dead_letters: Counter::default(),
            traffic: Traffic::default(),
            queues: Cached::default(),
        }
    }

    /// The backlog and delivery counts of all share groups (queues). One cached result serves all
    /// users, so each request must filter it by its user's ACLs.
    pub(super) async fn queues(&self) -> Arc<ClusterQueues> {
        let load = async { Ok::<_, Infallible>(self.host.queues().await) };
        let Ok(queues) = self.queues.get(METADATA_AGE_MS, load).await;
        queues
    }
}
