//! `purlin node pre-stop`: the chart's `preStop` hook, which drains a pod that is scaled away.
//!
//! Kubernetes tells a pod that it is to stop, but not why. Only the size of its StatefulSet shows that.

use super::remove::{self, Choices};
use crate::cli::connect::ClusterArgs;
use crate::cli::failure::Failure;
use crate::connect::http_client;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// Every stop of a pod waits this long for an API server that does not respond.
const API_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Flags of `node pre-stop`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PreStopArgs {
    /// The URL of the StatefulSet's scale
    #[arg(long, value_name = "URL")]
    scale_url: String,
    /// The directory with the API server's ca.crt, and a token
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// Each pod advertises POD.DOMAIN
    #[arg(long)]
    domain: String,
    /// Where to say why the pod keeps running, since Kubernetes discards the output of a hook
    #[arg(long, value_name = "FILE")]
    log: PathBuf,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The pods that a StatefulSet no longer has.
#[derive(Debug)]
struct Surplus<'a> {
    set: &'a str,
    domain: &'a str,
    replicas: u64,
}

impl Surplus<'_> {
    /// A size of zero only pauses the cluster.
    fn has_pod(&self, pod: &str) -> bool {
        let ordinal = pod.rsplit_once('-').filter(|(set, _)| *set == self.set);
        let ordinal = ordinal.and_then(|(_, ordinal)| ordinal.parse::<u64>().ok());
        self.replicas > 0 && ordinal >= Some(self.replicas)
    }

    fn has_host(&self, host: &str) -> bool {
        host.split_once('.').is_some_and(|(pod, domain)| domain == self.domain && self.has_pod(pod))
    }
}

/// Returns once the pod may stop. Kubernetes ends it with the pod's grace period.
pub(super) async fn run(args: PreStopArgs) -> Result<(), Failure> {
    let pod = std::env::var("POD_NAME").unwrap_or_default();
    let Some((set, _)) = pod.rsplit_once('-') else {
        return Err(Failure::Usage("POD_NAME does not name a pod of a StatefulSet".to_owned()));
    };
    let replicas = replicas(&args).await.map_err(|cause| {
        let cause = format!("cannot tell whether this pod is scaled away: {cause}");
        Failure::new(cause, "if it is, run purlin node remove in another pod")
    })?;
    let mut surplus = Surplus { set, domain: &args.domain, replicas };
    let mut logged = Vec::new();
    while surplus.has_pod(&pod) {
        let removing = async {
            let admin = args.cluster.admin_to_change().await?;
            let choices =
                Choices { cluster: &args.cluster, lower_replication_factor: false, dry_run: false };
            remove::remove_hosts(&admin, choices, &|host| surplus.has_host(host)).await
        };
        let outcome = tokio::select! {
            outcome = removing => outcome,
            () = until_paused(&args) => return Ok(()),
        };
        // The other surplus pods do the same work, so a failure may only be a race with them.
        let Err(failure) = outcome else { break };
        let mut text =
            b"this pod is scaled away, but keeps running until its node is removed\n".to_vec();
        failure.report_to(&mut text);
        if text != logged {
            let log = std::fs::OpenOptions::new().append(true).open(&args.log);
            let _ = log.and_then(|mut log| log.write_all(&text));
            logged = text;
        }
        sleep(RETRY_PAUSE).await;
        surplus.replicas = self::replicas(&args).await.unwrap_or(surplus.replicas);
    }
    Ok(())
}

async fn until_paused(args: &PreStopArgs) {
    while replicas(args).await != Ok(0) {
        sleep(RETRY_PAUSE).await;
    }
}

/// The size of the StatefulSet. It is zero once the chart is uninstalled.
async fn replicas(args: &PreStopArgs) -> Result<u64, String> {
    let client = http_client::build(Some(&args.credentials.join("ca.crt")), API_TIMEOUT)
        .map_err(|error| error.to_string())?;
    let token = std::fs::read_to_string(args.credentials.join("token"))
        .map_err(|error| format!("cannot read the token: {error}"))?;
    let request = client.get(&args.scale_url).bearer_auth(token.trim());
    let response = request.send().await.map_err(http_client::cause)?;
    match response.status().as_u16() {
        200 => {}
        401 | 403 | 404 => return Ok(0),
        status => return Err(format!("the API server responded with status {status}")),
    }
    let body = http_client::body(response, RESPONSE_BYTES_MAX).await.map_err(http_client::cause)?;
    let scale: serde_json::Value =
        serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    Ok(scale["spec"]["replicas"].as_u64().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_of_pods_beyond_the_size_are_surplus() {
        let surplus = Surplus { set: "my-log", domain: "nodes.prod", replicas: 3 };
        for (host, is_surplus) in [
            ("my-log-3.nodes.prod", true),
            ("my-log-10.nodes.prod", true),
            ("my-log-2.nodes.prod", false),
            ("my-log-3.nodes.staging", false),
            ("other-3.nodes.prod", false),
            ("my-log-x.nodes.prod", false),
        ] {
            assert_eq!(surplus.has_host(host), is_surplus, "{host}");
        }
        assert!(!Surplus { replicas: 0, ..surplus }.has_pod("my-log-3"));
    }
}
