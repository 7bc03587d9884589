//! Checks that no cluster exists at the seeds before this node founds one. The seeds are the
//! configured addresses at which a node looks for its cluster.
//!
//! If the cluster's first machine loses its disk and runs `node init` again, it would found a
//! second cluster at an address that clients know, while the other nodes belong to the first one.
//! So a node with seeds founds a cluster only once a majority of them, itself included, say that
//! they have none. Any such majority would include a member of an earlier cluster.
//!
//! A seed that does not respond never counts as having no cluster. This module never touches the
//! data directory.

use crate::Error;
use crate::membership::join::{PAUSE, other_protocol_error, query_affiliation};
use crate::monitoring::admin::{self, Probes};
use crate::network::admin_guard::Guard;
use crate::network::ports::{Ports, listen};
use futures::future::{join, join_all};
use purlin_base::env::{rng, shutdown};
use purlin_base::types::IncarnationId;
use purlin_base::types::mutant::Mutant;
use purlin_rpc::{ClusterMembership, Newcomer};
use purlin_settings::config::{HostPort, NodeConfig};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How often a node that waits says so in its log.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// What the admin port reports as the node's state during the wait.
const WAITING_STATUS: &str =
    "starting: waiting for a majority of the seeds to say that they have no cluster";

/// How this node serves its rpc and admin ports while it waits for the seeds.
pub(crate) struct FounderPorts {
    /// What the admin port requires of a connection, on a secure node.
    pub(crate) guard: Option<Guard>,
    /// Whether another process may reserve the ports across restarts, by `SO_REUSEPORT`.
    pub(crate) ports: Ports,
    /// Called once the ports are bound.
    pub(crate) bound: fn(),
}

/// Returns once this node may found a cluster, however long that takes. The last `uncounted` seeds
/// are asked too, but the majority does not include them.
///
/// # Errors
/// When a seed is a member of a cluster, or is not a Purlin node.
pub(crate) async fn await_majority(
    config: &NodeConfig,
    uncounted: usize,
    founder_ports: FounderPorts,
) -> Result<(), Error> {
    let started = Instant::now();
    let own = Newcomer { incarnation: IncarnationId(rng::id_bytes()), would_create_cluster: true };
    let mut vote = SeedTally::new(own.incarnation, config.seeds.len().saturating_sub(uncounted));
    // The seeds are asked once before systemd is told of the start, so that `systemctl start` fails
    // if one of them already has a cluster.
    let mut responses = query_all(own, config).await?;
    if vote.update_and_may_found(&responses) {
        return Ok(());
    }
    // The Kafka port is bound only to find out early whether it is available.
    drop(listen(&config.kafka, "kafka", founder_ports.ports).await?);
    let rpc = listen(&config.rpc, "rpc", founder_ports.ports).await?;
    let admin = listen(&config.admin, "admin", founder_ports.ports).await?;
    (founder_ports.bound)();
    let data = tokio::runtime::Handle::current();
    let probes =
        Arc::new(Probes { started, data, stage: WAITING_STATUS, sources: OnceLock::new() });
    let (_running, stop) = shutdown::channel();
    let host = config.admin.host.clone();
    let responding = join(
        own.respond(&rpc.socket),
        admin::serve(admin.socket, host, founder_ports.guard, probes, stop),
    );
    let querying = async {
        let mut last_logged_at: Option<Instant> = None;
        while !vote.update_and_may_found(&responses) {
            if last_logged_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
                log_waiting(&config.seeds, &responses);
                last_logged_at = Some(Instant::now());
            }
            tokio::time::sleep(PAUSE).await;
            responses = query_all(own, config).await?;
        }
        Ok(())
    };
    tokio::select! {
        outcome = querying => outcome,
        ((), ()) = responding => unreachable!("invariant: the ports respond until they are dropped"),
    }
}

/// The response of a seed that has no cluster, or the reason why the seed has not responded.
type SeedResponse = Result<Newcomer, String>;

fn log_waiting(seeds: &[HostPort], responses: &[SeedResponse]) {
    let describe = |(seed, response): (&HostPort, &SeedResponse)| match response {
        Ok(other) if other.would_create_cluster => format!("{seed} would create a cluster"),
        Ok(_) => format!("{seed} has no cluster"),
        Err(reason) => reason.clone(),
    };
    let seeds: Vec<String> = seeds.iter().zip(responses).map(describe).collect();
    purlin_base::warn!(
        seeds = seeds.join("; "),
        "waiting for a majority of the seeds, which may belong to a cluster already; start their \
         nodes, or leave them out of the seeds if this node is to create a cluster without them"
    );
}

async fn query_all(own: Newcomer, config: &NodeConfig) -> Result<Vec<SeedResponse>, Error> {
    let responses = join_all(config.seeds.iter().map(|seed| query_affiliation(own, seed))).await;
    let classify = |(seed, response): (&HostPort, _)| match response {
        Ok(ClusterMembership::None(other)) => Ok(Ok(other)),
        Ok(ClusterMembership::Member(cluster_id)) => Err(Error::ClusterExists {
            seed: seed.to_string(),
            cluster_id,
            dir: config.data_dir.clone(),
        }),
        Err(error @ purlin_rpc::Error::NotANode { .. }) => Err(Error::BadSeed(error.to_string())),
        // A node that speaks another protocol is in a cluster, too.
        Err(error @ purlin_rpc::Error::ProtocolVersion { ours_is_older, .. }) => {
            Err(other_protocol_error(&error, ours_is_older))
        }
        Err(error) => Ok(Err(error.to_string())),
    };
    config.seeds.iter().zip(responses).map(classify).collect()
}

/// Decides from rounds of answers whether this node may found a cluster.
#[derive(Debug)]
struct SeedTally {
    /// The random id by which this process is told apart from the other seeds.
    own: IncarnationId,
    /// How many seeds, from the start of the list, count towards the majority.
    counted_seeds: usize,
    /// The positions in the seed list of other nodes that would found a cluster too. Only those
    /// with a lower incarnation id are listed, because they take precedence. Such a seed stops
    /// responding while it founds a cluster, so it stays listed until it responds again.
    competing_founders: Vec<usize>,
}

impl SeedTally {
    fn new(own: IncarnationId, counted_seeds: usize) -> Self {
        Self { own, counted_seeds, competing_founders: Vec::new() }
    }

    /// Takes one round of responses, and returns whether this node may found a cluster. `responses`
    /// has one entry for each seed, in the same order in each round.
    fn update_and_may_found(&mut self, responses: &[SeedResponse]) -> bool {
        // A process counts once, also if it is this one or has several names.
        let mut without_cluster = vec![self.own];
        let mut silent = 0;
        for (position, response) in responses.iter().enumerate() {
            let is_counted = position < self.counted_seeds;
            let Ok(other) = response else {
                silent += usize::from(is_counted);
                continue;
            };
            self.competing_founders.retain(|competitor| *competitor != position);
            if other.would_create_cluster && other.incarnation.0 < self.own.0 {
                self.competing_founders.push(position);
            }
            if is_counted && !without_cluster.contains(&other.incarnation) {
                without_cluster.push(other.incarnation);
            }
        }
        (self.competing_founders.is_empty() || Mutant::RivalFounderIgnored.is_active())
            && (without_cluster.len() > silent || Mutant::MinorityFounds.is_active())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: IncarnationId = IncarnationId([5; 16]);

    /// Each word is a seed: `-` is silent, a digit is a joiner's incarnation, and `!` marks a founder.
    fn responses(words: &str) -> Vec<SeedResponse> {
        let response = |word: &str| {
            let number = word.trim_end_matches('!').parse().map_err(|_| String::new())?;
            Ok(Newcomer {
                incarnation: IncarnationId([number; 16]),
                would_create_cluster: word.ends_with('!'),
            })
        };
        words.split_whitespace().map(response).collect()
    }

    #[test]
    fn a_majority_counts_each_process_once() {
        for (words, expected) in [
            ("", true),
            ("-", false),
            ("1", true),
            ("- -", false),
            ("1 -", true),
            ("1 - -", false),
            ("1 2 - -", true),
            ("1 1 - -", false),
            ("5!", true),
            ("5! -", false),
            ("5! 1 -", true),
        ] {
            let responses = responses(words);
            assert_eq!(
                SeedTally::new(OWN, responses.len()).update_and_may_found(&responses),
                expected,
                "{words}"
            );
        }
    }

    #[test]
    fn a_seed_that_does_not_count_neither_delays_nor_helps() {
        assert!(SeedTally::new(OWN, 0).update_and_may_found(&responses("- -")));
        assert!(!SeedTally::new(OWN, 1).update_and_may_found(&responses("- 1")));
    }

    #[test]
    fn of_two_founders_one_waits_even_while_the_other_is_silent() {
        assert!(SeedTally::new(OWN, 2).update_and_may_found(&responses("9! 1")));
        let mut tally = SeedTally::new(OWN, 2);
        assert!(!tally.update_and_may_found(&responses("2! 1")));
        assert!(!tally.update_and_may_found(&responses("- 1")));
        assert!(tally.update_and_may_found(&responses("3 1")));
    }
}
