//! Before a cluster is founded: looking whether there is one already.
//!
//! A first machine that lost its disk and is started as at its first start would found a second
//! cluster at an address that clients know, while the other nodes belong to the first one.
//!
//! Must never: take silence for a cluster. At a true first start nobody answers.

use super::Error;
use super::join::{PAUSE, no_seed_answers, other_protocol};
use crate::config::{HostPort, NodeConfig};
use crate::limits::FOUNDING_ANSWER_MS_MAX;
use crate::rpc;
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// How long the first of Kafka's voters waits for the others.
const VOTERS_WAIT_MAX: Duration = Duration::from_secs(300);

/// Kafka's variables cannot say whether a cluster is new. So their first voter creates one only while a
/// majority of the voters runs, of which any member of an earlier cluster would respond.
async fn await_voters(seeds: &[HostPort]) -> Result<(), Error> {
    let begun = Instant::now();
    let listens = async |seed: &HostPort| {
        let connecting = TcpStream::connect((seed.host.as_str(), seed.port));
        matches!(
            tokio::time::timeout(Duration::from_millis(FOUNDING_ANSWER_MS_MAX), connecting).await,
            Ok(Ok(_))
        )
    };
    purlin_base::info!("waiting for the other voters, which may belong to a cluster already");
    while begun.elapsed() < VOTERS_WAIT_MAX {
        let running =
            join_all(seeds.iter().map(&listens)).await.into_iter().filter(|runs| *runs).count();
        if 2 * (running + 1) > seeds.len() + 1 {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    let tried = seeds.iter().map(|seed| (seed.to_string(), "too few of the voters run".to_owned()));
    Err(no_seed_answers(tried.collect_tree(), begun))
}

/// Asks the seeds, all at the same time, who they are.
///
/// # Errors
/// When one of them is a member of a cluster, or no node at all: that one could never warn.
pub(super) async fn refuse_if_there_is_a_cluster(config: &NodeConfig) -> Result<(), Error> {
    if config.broker.provisions().is_first_voter == Some(true) {
        await_voters(&config.seeds).await?;
    }
    let answers = join_all(config.seeds.iter().map(|seed| look(seed, config))).await;
    answers.into_iter().collect()
}

async fn look(seed: &HostPort, config: &NodeConfig) -> Result<(), Error> {
    let address = seed.to_string();
    let patience = Duration::from_millis(FOUNDING_ANSWER_MS_MAX);
    match tokio::time::timeout(patience, rpc::identify(&address)).await {
        Ok(Ok(identity)) => Err(Error::ClusterExists {
            seed: address,
            cluster_id: identity.cluster_id,
            dir: config.data_dir.clone(),
        }),
        Ok(Err(error @ rpc::Error::NotANode { .. })) => Err(Error::BadSeed(error.to_string())),
        // A node that speaks another protocol is in a cluster, too.
        Ok(Err(error @ rpc::Error::ProtocolVersion { ours_is_older, .. })) => {
            Err(other_protocol(&error, ours_is_older))
        }
        Ok(Err(error)) => {
            purlin_base::info!(%seed, %error, "no cluster was found there");
            Ok(())
        }
        Err(_) => {
            purlin_base::info!(%seed, "no cluster was found there: timed out");
            Ok(())
        }
    }
}
