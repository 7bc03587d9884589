//! Asks the seeds (the configured addresses of other nodes) to admit a new node to their cluster. A
//! founder is a node that waits to create a cluster. It does so only once a majority of its seeds
//! say that they have none.

use super::migration::Guest;
use crate::Error;
use crate::data_dir::DataDir;
use crate::limits::FOUNDING_RESPONSE_MS_MAX;
use futures::future::join_all;
use purlin_base::types::{ClusterId, IncarnationId, NodeId};
use purlin_metadata::state::RefusalKind;
use purlin_metadata::{Admission, Admitted};
use purlin_rpc::limits::JOIN_MS_MAX;
use purlin_rpc::{ClusterMembership, Newcomer};
use purlin_security::trust::Trust;
use purlin_settings::config::HostPort;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

/// The pause between two rounds of requests to the seeds.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);
/// How long one seed may take over its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a new node treats its seeds.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeedPolicy {
    /// Whether the node waits for its seeds indefinitely, as a command that runs unattended must.
    pub waits_indefinitely: bool,
    /// How many seeds at the end of the list may not exist yet. A founder leaves them out when it
    /// counts its majority.
    pub uncounted: usize,
}

/// A node that waits for its seeds to let it in.
pub(crate) struct Candidate<'a> {
    /// This node, as it presents itself to others while it belongs to no cluster.
    pub(crate) own: Newcomer,
    pub(crate) seeds: Vec<HostPort>,
    pub(crate) waits_indefinitely: bool,
    /// This node's rpc port. It is `None` if a cluster has admitted the data directory before.
    pub(crate) port: Option<&'a TcpListener>,
}

impl Candidate<'_> {
    /// Repeats `attempt` while no seed responds, if this node waits indefinitely or a seed is about
    /// to found a cluster. Meanwhile the rpc port tells callers that this node has no cluster,
    /// which a founder needs to hear.
    pub(crate) async fn retry_until_seed_responds<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let joining = async {
            loop {
                match attempt().await {
                    Err(error @ Error::NoSeedResponds { .. }) => {
                        if !self.waits_indefinitely
                            && !is_founding_under_way(self.own, &self.seeds).await
                        {
                            return Err(error);
                        }
                        purlin_base::warn!(%error, "trying again");
                    }
                    result => return result,
                }
            }
        };
        let Some(port) = self.port else { return joining.await };
        tokio::select! {
            result = joining => result,
            () = self.own.respond(port) => unreachable!("invariant: the port responds until it is dropped"),
        }
    }
}

/// The details that a joining node sends in its admission request.
pub(crate) struct Joiner<'a> {
    pub(crate) incarnation: IncarnationId,
    /// Where other nodes reach this one, as `host:port`.
    pub(crate) rpc: &'a str,
    /// The node id that it requires. The join fails if that id is taken.
    pub(crate) wanted: Option<NodeId>,
    /// Without `wanted`, the node id that it takes if that id is free. Otherwise the cluster
    /// assigns one.
    pub(crate) preferred: Option<NodeId>,
    /// The credentials for TLS between nodes, if the cluster uses it.
    pub(crate) trust: Option<&'a Trust>,
    /// Asks a seed whether its cluster must first migrate its metadata from an older release. It
    /// works before this node has an id in that cluster.
    pub(crate) guest: &'a Guest,
}

/// The result of asking one seed for admission.
enum JoinAttempt {
    Admitted(Admitted),
    /// Asking again, there or elsewhere, may help.
    Retry(String),
    /// The requested node id belongs to another data directory.
    IdTaken(Error),
    /// The refusal is permanent.
    Refused(Error),
}

/// Asks the seeds repeatedly until the cluster admits the directory or the time is up, and stores
/// the assigned ids. For a directory that was admitted before, asking again changes only its rpc
/// address. Returns the seed that admitted it.
pub(crate) async fn request_admission(
    dir: &mut DataDir,
    joiner: &Joiner<'_>,
) -> Result<HostPort, Error> {
    let joining = dir.joining().expect("invariant: only a joining node asks to be let in").clone();
    let own_identity = dir.has_identity().then(|| dir.identity().clone());
    let wanted = own_identity.as_ref().map(|own_identity| own_identity.node_id).or(joiner.wanted);
    let mut admission = Admission {
        directory: joining.directory_id,
        wanted: wanted.or(joiner.preferred),
        rpc: joiner.rpc.to_owned(),
    };
    let begun = Instant::now();
    let mut tried: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let mut other_cluster_error = None;
        let mut has_own_seed = false;
        for seed in &joining.seeds {
            // This call asks the seed for its cluster id. It waits for a connection as long as the
            // admission request would, so that a seed that is just starting cannot miss the checks
            // below and still admit this node.
            let identified = purlin_rpc::identify(&seed.to_string(), joiner.trust).await;
            // The seed's cluster is checked for a pending metadata migration before it admits this
            // node. A directory that was admitted before is checked only after the admission, by
            // `migration::check_admission`. With TLS, a seed of an older release may look
            // unreachable, so it is checked all the same.
            let is_down = matches!(identified, Err(purlin_rpc::Error::Unreachable { .. }))
                && joiner.trust.is_none();
            if own_identity.is_none() && !is_down {
                joiner.guest.check_seed_once(seed).await?;
            }
            match (identified, &own_identity) {
                // A seed of another cluster is skipped, because an admission would change the
                // address that this other cluster has for the directory.
                (Ok(identified), Some(own_identity))
                    if identified.cluster_id != own_identity.cluster_id =>
                {
                    other_cluster_error =
                        Some(seed_of_other_cluster_error(dir, seed, identified.cluster_id));
                    continue;
                }
                (Ok(_), _) => has_own_seed = true,
                (Err(error @ purlin_rpc::Error::Unreachable { .. }), _) => {
                    note_seed_failure(&mut tried, seed, &error.to_string());
                    continue;
                }
                // The admission request below fails in the same way, and its error has the advice.
                (Err(_), _) => {}
            }
            match send_request(seed, joiner, &admission).await {
                JoinAttempt::Admitted(admitted) => {
                    // One cluster admitted this directory in an earlier, interrupted join, and this
                    // seed belongs to another cluster.
                    if own_identity
                        .as_ref()
                        .is_some_and(|own_identity| own_identity.cluster_id != admitted.cluster_id)
                    {
                        return Err(seed_of_other_cluster_error(dir, seed, admitted.cluster_id));
                    }
                    dir.admitted(admitted.node_id, admitted.cluster_id)?;
                    purlin_base::info!(
                        node = %admitted.node_id, cluster = %admitted.cluster_id, %seed,
                        "admitted to the cluster"
                    );
                    return Ok(seed.clone());
                }
                JoinAttempt::Retry(reason) => note_seed_failure(&mut tried, seed, &reason),
                JoinAttempt::IdTaken(_) if admission.wanted != wanted => {
                    purlin_base::warn!(
                        "the node id of Kafka's variables was in use; joining under a new one"
                    );
                    admission.wanted = None;
                }
                JoinAttempt::IdTaken(error) | JoinAttempt::Refused(error) => return Err(error),
            }
        }
        if let Some(error) = other_cluster_error.filter(|_| !has_own_seed) {
            return Err(error);
        }
        if begun.elapsed() >= Duration::from_millis(JOIN_MS_MAX) {
            return Err(no_seed_responds(tried, begun));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Records why a seed has not admitted this node yet. Only the first reason of each seed is logged.
fn note_seed_failure(tried: &mut BTreeMap<String, String>, seed: &HostPort, reason: &str) {
    if tried.insert(seed.to_string(), reason.to_owned()).is_none() {
        purlin_base::info!(%seed, reason, "the seed does not let this node in yet");
    }
}

fn seed_of_other_cluster_error(dir: &DataDir, seed: &HostPort, theirs: ClusterId) -> Error {
    let ours = dir.identity().cluster_id;
    Error::OtherClusterSeed { dir: dir.root().to_owned(), seed: seed.to_string(), ours, theirs }
}

/// The error after all seeds were `tried` in vain.
pub(crate) fn no_seed_responds(tried: BTreeMap<String, String>, begun: Instant) -> Error {
    let tried: Vec<String> =
        tried.into_iter().map(|(seed, reason)| format!("{seed}: {reason}")).collect();
    Error::NoSeedResponds { tried: tried.join("; "), waited_s: begun.elapsed().as_secs() }
}

/// The refusal for a seed of a release that this one cannot talk to.
pub(crate) fn other_protocol_error(error: &purlin_rpc::Error, ours_is_older: bool) -> Error {
    let advice = if ours_is_older {
        "upgrade purlin on this machine to the release of that node"
    } else {
        "upgrade that node and the rest of its cluster first, or use their release here"
    };
    Error::OtherProtocol { cause: error.to_string(), advice }
}

async fn send_request(seed: &HostPort, joiner: &Joiner<'_>, admission: &Admission) -> JoinAttempt {
    let call = purlin_metadata::admission_call(admission);
    let address = seed.to_string();
    let response = purlin_rpc::admit(
        &address,
        joiner.incarnation,
        joiner.rpc,
        call,
        RESPONSE_TIMEOUT,
        joiner.trust,
    )
    .await;
    let (_, payload) = match response {
        Ok(response) => response,
        Err(error @ purlin_rpc::Error::NotANode { .. }) => {
            return JoinAttempt::Refused(Error::BadSeed(error.to_string()));
        }
        Err(error @ purlin_rpc::Error::ProtocolVersion { ours_is_older, .. }) => {
            return JoinAttempt::Refused(other_protocol_error(&error, ours_is_older));
        }
        // The response's version is newer than what this release knows.
        Err(error @ purlin_rpc::Error::Version { .. }) => {
            return JoinAttempt::Refused(other_protocol_error(&error, true));
        }
        Err(
            purlin_rpc::Error::Refused { reason, .. } | purlin_rpc::Error::Removed { reason, .. },
        ) => {
            return JoinAttempt::Refused(Error::NotAdmitted { seed: address, reason });
        }
        Err(error) => return JoinAttempt::Retry(error.to_string()),
    };
    match purlin_metadata::admission_response(&payload) {
        Ok(Ok(admitted)) => JoinAttempt::Admitted(admitted),
        Ok(Err(refusal)) => {
            let is_taken = refusal.kind == RefusalKind::DuplicateBroker;
            let error = Error::NotAdmitted { seed: address, reason: refusal.message };
            if is_taken { JoinAttempt::IdTaken(error) } else { JoinAttempt::Refused(error) }
        }
        Err(error) => JoinAttempt::Retry(error.to_string()),
    }
}

/// Whether one of these seeds waits to found a cluster. To reach its majority, that seed may need
/// this node, `own`, to stay up and respond.
async fn is_founding_under_way(own: Newcomer, seeds: &[HostPort]) -> bool {
    let responses = join_all(seeds.iter().map(|seed| query_affiliation(own, seed))).await;
    responses
        .iter()
        .any(|response| matches!(response, Ok(ClusterMembership::None(other)) if other.would_create_cluster))
}

/// Asks a seed whether it belongs to a cluster.
pub(crate) async fn query_affiliation(
    own: Newcomer,
    seed: &HostPort,
) -> Result<ClusterMembership, purlin_rpc::Error> {
    let address = seed.to_string();
    let timeout = Duration::from_millis(FOUNDING_RESPONSE_MS_MAX);
    let response = tokio::time::timeout(timeout, own.query(&address)).await;
    response.unwrap_or_else(|_| {
        Err(purlin_rpc::Error::Unreachable { address, reason: "timed out".to_owned() })
    })
}
