//! Notices seeds (the configured addresses of other nodes) that belong to another cluster, as when
//! each machine has created its own.
//!
//! Invariant: such a seed keeps this node from starting, or makes it unhealthy, only if this node's
//! cluster never had another member. Otherwise the seed may be the node that is in the wrong
//! cluster, or its address may have been reused.

use super::broker::Broker;
use crate::Error;
use crate::limits::FOUNDING_RESPONSE_MS_MAX;
use futures::future::join_all;
use purlin_admin_api::findings::SEED_CONFLICT;
use purlin_admin_api::health::Finding;
use purlin_base::env::sync::Mutex;
use purlin_base::types::ClusterId;
use purlin_settings::config::HostPort;
use std::sync::OnceLock;
use std::time::Duration;

/// How often a node that is alone asks its seeds, which may start after it.
const INTERVAL: Duration = Duration::from_secs(5);

/// What this node knows about the clusters of its seeds.
#[derive(Debug, Default)]
pub(crate) struct SeedCheck {
    /// The seeds that were given to `purlin node join --or-start`, if the data directory already
    /// held a node.
    to_join: OnceLock<Vec<HostPort>>,
    /// The conflict that the latest periodic check found, if any.
    conflict: Mutex<Option<Conflict>>,
}

/// A seed that is in the cluster `theirs`, while this node is in the cluster `ours`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Conflict {
    seed: String,
    theirs: ClusterId,
    ours: ClusterId,
}

impl Conflict {
    fn message(&self) -> String {
        let Self { seed, theirs, ours } = self;
        format!(
            "this node has created cluster {ours}, but its seed {seed} is in cluster {theirs}; to \
             join that one, empty the data directory of this node while it is stopped, which \
             deletes its records, and run `purlin node join --seed {seed} --data-dir DIR`; to keep \
             this cluster, start the node without that seed"
        )
    }
}

impl SeedCheck {
    /// Notes that the node was told to join these seeds.
    pub(crate) fn expect_to_join(&self, seeds: Vec<HostPort>) {
        self.to_join.get_or_init(|| seeds);
    }

    /// Refuses a node that was told to join, and would serve a cluster of its own instead. Call it
    /// after the registration, when the metadata is current.
    pub(crate) async fn refuse_separate_cluster(&self, broker: &Broker) -> Result<(), Error> {
        let Some(seeds) = self.to_join.get().filter(|_| was_always_alone(broker)) else {
            return Ok(());
        };
        match find_conflict(broker, seeds).await {
            Some(conflict) => {
                Err(Error::NotAdmitted { reason: conflict.message(), seed: conflict.seed })
            }
            None => Ok(()),
        }
    }

    /// Asks the seeds once the node serves, and again for as long as it is alone.
    pub(crate) async fn watch(&self, broker: &Broker, seeds: &[HostPort]) {
        if seeds.is_empty() {
            return;
        }
        broker.unfenced().await;
        while was_always_alone(broker) {
            self.record(find_conflict(broker, seeds).await);
            tokio::time::sleep(INTERVAL).await;
        }
        if let Some(Conflict { seed, theirs, ours }) = find_conflict(broker, seeds).await {
            purlin_base::warn!(
                "the seed {seed} is in cluster {theirs}, and this node stays in cluster {ours}; \
                 correct --seed, or let that machine join with an empty data directory"
            );
        }
    }

    /// Stores the result of a check, and logs a conflict that is new.
    fn record(&self, conflict: Option<Conflict>) {
        let mut current = self.conflict.lock();
        if let Some(new) = conflict.as_ref().filter(|_| conflict != *current) {
            purlin_base::warn!("{}", new.message());
        }
        *current = conflict;
    }

    /// Reports the stored conflict as a health problem, if this node has always been alone.
    pub(crate) fn finding(&self, broker: &Broker) -> Option<Finding> {
        let conflict = self.conflict.lock().clone();
        conflict
            .filter(|_| was_always_alone(broker))
            .map(|conflict| SEED_CONFLICT.finding(conflict.message()))
    }
}

/// Whether the cluster never had another node. Removed nodes count, so this is false for a cluster
/// that has shrunk to one node.
fn was_always_alone(broker: &Broker) -> bool {
    broker.metadata.image().state().nodes().count() == 1
}

async fn find_conflict(broker: &Broker, seeds: &[HostPort]) -> Option<Conflict> {
    join_all(seeds.iter().map(|seed| query(broker, seed.to_string())))
        .await
        .into_iter()
        .flatten()
        .next()
}

/// Asks `seed` for its cluster id. Returns `None` if there is no conflict, or no answer.
async fn query(broker: &Broker, seed: String) -> Option<Conflict> {
    let identifying = async {
        match broker.peers.identify(&seed).await {
            // The seed is asked again without TLS, because another secure cluster has another CA,
            // but tells its id to anybody.
            Err(_) => purlin_rpc::identify(&seed, None).await,
            result => result,
        }
    };
    let within = Duration::from_millis(FOUNDING_RESPONSE_MS_MAX);
    let theirs = tokio::time::timeout(within, identifying).await.ok()?.ok()?.cluster_id;
    let ours = broker.metadata.image().cluster_id();
    // Two generations of one cluster (before and after `node recover`) are no conflict, because
    // `discovery` stops the nodes of the earlier generation.
    let is_related = theirs == ours || theirs.supersedes(ours) || ours.supersedes(theirs);
    (!is_related).then_some(Conflict { seed, theirs, ours })
}
