//! Gets the cluster's certificate authority (CA) for a joining node from a seed, which is a running
//! member. The node proves that it may join with a join token or the pre-shared cluster secret.

use crate::Error;
use crate::membership::join::{PAUSE, no_seed_responds};
use purlin_rpc::limits::JOIN_MS_MAX;
use purlin_security::trust::Keyring;
use purlin_security::trust::join::JoinCredential;
use purlin_settings::config::HostPort;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Asks the seeds in turn for the CA, and returns it as a keyring. It retries for up to
/// `JOIN_MS_MAX`, because the seeds may still be starting.
pub(super) async fn enrol(seeds: &[HostPort], pass: &JoinCredential) -> Result<Keyring, Error> {
    let begun = Instant::now();
    let mut tried = BTreeMap::new();
    loop {
        for seed in seeds.iter().map(HostPort::to_string) {
            match send_request(&seed, pass).await? {
                Ok(keyring) => return Ok(keyring),
                Err(error) => {
                    if tried.insert(seed.clone(), error.to_string()).is_none() {
                        purlin_base::info!(seed, %error, "the seed does not let this node in yet");
                    }
                }
            }
        }
        if begun.elapsed() >= Duration::from_millis(JOIN_MS_MAX) {
            return Err(no_seed_responds(tried, begun));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asks each seed once. `None` if none gives the CA now.
pub(super) async fn try_once(
    seeds: &[HostPort],
    pass: &JoinCredential,
) -> Result<Option<Keyring>, Error> {
    for seed in seeds {
        if let Ok(keyring) = send_request(&seed.to_string(), pass).await? {
            return Ok(Some(keyring));
        }
    }
    Ok(None)
}

/// Asks one seed for the CA. The outer error is final. After the inner one, asking again may help.
async fn send_request(
    seed: &str,
    pass: &JoinCredential,
) -> Result<Result<Keyring, purlin_rpc::Error>, Error> {
    match purlin_rpc::enrol(seed, pass).await {
        Err(purlin_rpc::Error::Refused { reason, .. }) => {
            Err(Error::NotAdmitted { seed: seed.to_owned(), reason })
        }
        Err(error @ purlin_rpc::Error::NotANode { .. }) => Err(Error::BadSeed(error.to_string())),
        outcome => Ok(outcome),
    }
}
