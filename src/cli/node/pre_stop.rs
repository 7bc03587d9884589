//! `purlin node pre-stop`: the chart's `preStop` hook, which drains a pod that is scaled away.
//!
//! Kubernetes tells a pod that it is to stop, but not why. Only the size of its StatefulSet shows that.

use super::drain;
use super::remove::{self, Choices};
use crate::cli::connect::ClusterArgs;
use crate::cli::failure::Failure;
use crate::client::Admin;
use crate::connect::http_client;
use crate::metadata::state::configs::DRAIN;
use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Every stop of a pod waits this long for an API server that does not respond.
const API_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_MAX: Duration = Duration::from_secs(30);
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
pub(super) struct Surplus<'a> {
    pub(super) set: &'a str,
    pub(super) domain: &'a str,
    pub(super) replicas: u64,
}

impl Surplus<'_> {
    /// A size of zero only pauses the cluster.
    fn has_pod(&self, pod: &str) -> bool {
        let ordinal = pod.rsplit_once('-').filter(|(set, _)| *set == self.set);
        let ordinal = ordinal.and_then(|(_, ordinal)| ordinal.parse::<u64>().ok());
        self.replicas > 0 && ordinal >= Some(self.replicas)
    }

    pub(super) fn has_host(&self, host: &str) -> bool {
        host.split_once('.').is_some_and(|(pod, domain)| domain == self.domain && self.has_pod(pod))
    }
}

/// The log of the pod. A message is not repeated.
struct Log<'a> {
    path: &'a Path,
    last: Vec<u8>,
}

impl Log<'_> {
    fn write(&mut self, text: &str, failure: Option<&Failure>) {
        let mut text = format!("{text}\n").into_bytes();
        failure.inspect(|failure| failure.report_to(&mut text));
        if text != self.last {
            let file = std::fs::OpenOptions::new().append(true).open(self.path);
            let _ = file.and_then(|mut file| file.write_all(&text));
            self.last = text;
        }
    }
}

/// Returns once the pod may stop. Kubernetes ends it with the pod's grace period.
pub(super) async fn run(args: PreStopArgs) -> Result<(), Failure> {
    let pod = std::env::var("POD_NAME").unwrap_or_default();
    let mut log = Log { path: &args.log, last: Vec::new() };
    let outcome = leave_if_surplus(&args, &pod, &mut log).await;
    outcome
        .inspect_err(|failure| log.write("this pod stops without removing its node", Some(failure)))
}

async fn leave_if_surplus(args: &PreStopArgs, pod: &str, log: &mut Log<'_>) -> Result<(), Failure> {
    let Some((set, _)) = pod.rsplit_once('-') else {
        return Err(Failure::Usage("POD_NAME does not name a pod of a StatefulSet".to_owned()));
    };
    let unknown = |cause: ApiError| {
        let cause = format!("cannot tell whether this pod is scaled away: {cause}");
        Failure::new(cause, "if it is, run purlin node remove in another pod")
    };
    let scale = Scale::new(args).map_err(unknown)?;
    let replicas = scale.replicas().await.map_err(unknown)?;
    let mut surplus = Surplus { set, domain: &args.domain, replicas };
    if !surplus.has_pod(pod) {
        return Ok(());
    }
    log.write("this pod is scaled away; removing its node before it stops", None);
    let admin = connect(&args.cluster).await?;
    let choices =
        Choices { cluster: &args.cluster, lower_replication_factor: false, dry_run: false };
    while surplus.has_pod(pod) {
        let is_surplus = |host: &str| surplus.has_host(host);
        let size = tokio::select! {
            size = scale.next_size(surplus.replicas) => size,
            outcome = remove::remove_hosts(&admin, choices, &is_surplus) => {
                let Err(failure) = outcome else { return Ok(()) };
                // The other surplus pods do the same work, so this may only be a race with them.
                log.write("this pod keeps running until its node is removed", Some(&failure));
                sleep(RETRY_PAUSE).await;
                match scale.replicas().await {
                    Err(error @ ApiError::Denied(_)) => return Err(unknown(error)),
                    size => size.unwrap_or(surplus.replicas),
                }
            }
        };
        surplus.replicas = size;
    }
    log.write("the StatefulSet was scaled again, so this pod keeps its node", None);
    let host = format!("{pod}.{}", args.domain);
    let brokers = admin.describe_cluster().await?.brokers;
    for own in brokers.iter().filter(|broker| broker.address.host == host && surplus.replicas > 0) {
        drain::unmark(&admin, own.id, DRAIN).await?;
    }
    Ok(())
}

/// A pod that has never joined has no login, and must not wait for all of its grace period.
async fn connect(cluster: &ClusterArgs) -> Result<Admin, Failure> {
    let began = Instant::now();
    loop {
        match cluster.admin_to_change().await {
            Err(_) if began.elapsed() < CONNECT_MAX => sleep(RETRY_PAUSE).await,
            outcome => return outcome,
        }
    }
}

#[derive(Debug)]
enum ApiError {
    /// The token has expired, or the chart is being uninstalled.
    Denied(u16),
    Other(String),
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(status) => {
                write!(f, "the API server denies the request with status {status}")
            }
            Self::Other(cause) => f.write_str(cause),
        }
    }
}

/// The StatefulSet's scale at the API server.
struct Scale<'a> {
    args: &'a PreStopArgs,
    client: http_client::Client,
}

impl<'a> Scale<'a> {
    fn new(args: &'a PreStopArgs) -> Result<Self, ApiError> {
        let client = http_client::build(Some(&args.credentials.join("ca.crt")), API_TIMEOUT);
        Ok(Self { args, client: client.map_err(|error| ApiError::Other(error.to_string()))? })
    }

    /// The size, which is zero once the StatefulSet is deleted.
    async fn replicas(&self) -> Result<u64, ApiError> {
        let failed = |error| ApiError::Other(http_client::cause(error));
        // Kubernetes renews the token.
        let token = std::fs::read_to_string(self.args.credentials.join("token"))
            .map_err(|error| ApiError::Other(format!("cannot read the token: {error}")))?;
        let request = self.client.get(&self.args.scale_url).bearer_auth(token.trim());
        let response = request.send().await.map_err(failed)?;
        match response.status().as_u16() {
            200 => {}
            404 => return Ok(0),
            status @ (401 | 403) => return Err(ApiError::Denied(status)),
            status => {
                let cause = format!("the API server responded with status {status}");
                return Err(ApiError::Other(cause));
            }
        }
        let body = http_client::body(response, RESPONSE_BYTES_MAX).await.map_err(failed)?;
        let scale: serde_json::Value =
            serde_json::from_slice(&body).map_err(|error| ApiError::Other(error.to_string()))?;
        Ok(scale["spec"]["replicas"].as_u64().unwrap_or(0))
    }

    /// Waits until the StatefulSet is known to have another size.
    async fn next_size(&self, present: u64) -> u64 {
        loop {
            sleep(RETRY_PAUSE).await;
            if let Some(size) = self.replicas().await.ok().filter(|size| *size != present) {
                return size;
            }
        }
    }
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
