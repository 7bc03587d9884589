//! `purlin node hold`: the Helm chart's worker for an upgrade that begins while a pod is down.
//!
//! The chart holds the update: it sets the StatefulSet's `rollingUpdate.partition` together with
//! its new template, so that Kubernetes deletes no pod. This command deletes the outdated pods that
//! are down, so that Kubernetes recreates them from the new template. It lets the rolling update
//! begin once all pods are ready. It talks only to the Kubernetes API server, so it needs no login
//! to the Purlin cluster.
//!
//! The command runs in a Deployment that is never ready, and scales that Deployment to zero at the
//! end. `helm upgrade --wait` therefore waits for the command, and a rollback to this Helm revision
//! runs the command again. A Job would do neither.

mod steps;

use super::kubernetes::{Api, ApiError};
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::note;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use steps::{HoldState, Step};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Flags of `node hold`.
#[derive(Debug, clap::Args)]
pub(crate) struct HoldArgs {
    /// The name of the StatefulSet
    #[arg(long, value_name = "NAME")]
    stateful_set: String,
    /// The URL of its scale
    #[arg(long, value_name = "URL")]
    scale_url: String,
    /// The directory with the API server's ca.crt, and a token
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// The Deployment that runs this command
    #[arg(long, value_name = "NAME")]
    deployment: String,
    /// The revision of the Helm release
    #[arg(long)]
    revision: String,
}

/// Returns once the rolling update may continue. Until then, the ready pods keep serving.
pub(super) async fn run(args: HoldArgs) -> Result<(), Failure> {
    let api = Api::new(&args.scale_url, &args.credentials);
    let api = api.map_err(|error| Failure::plain(error.to_string()))?;
    let started_at = Instant::now();
    let mut hold = HoldState::default();
    let mut last_text = String::new();
    loop {
        let text = match advance(&args, &api, &mut hold, started_at.elapsed()).await {
            Ok(None) => return Ok(()),
            Ok(Some(text)) => text,
            Err(error) => format!("the next step has failed, and is tried again: {error}"),
        };
        if text != last_text {
            note(&text);
            last_text = text;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Takes the next step, and describes it. `None` means that the work is done.
async fn advance(
    args: &HoldArgs,
    api: &Api<'_>,
    hold: &mut HoldState,
    now: Duration,
) -> Result<Option<String>, ApiError> {
    let set = api.stateful_set().await?;
    let mut pods = Vec::new();
    for ordinal in 0..set.replicas {
        pods.extend(api.pod(&format!("{}-{ordinal}", args.stateful_set)).await?);
    }
    Ok(Some(match hold.next(&set, &pods, now) {
        Step::AwaitKubernetes => "waiting for Kubernetes to take up the change".to_owned(),
        Step::AwaitPods(unready) => {
            let mut text = "the update is held until all pods are ready".to_owned();
            if !unready.is_empty() {
                text += &format!("; waiting for {}", unready.join(", "));
            }
            text
        }
        Step::TakeOver => {
            api.set_strategy(&set, json!({ "type": "OnDelete" })).await?;
            "a pod that is deleted now starts with the new image and settings".to_owned()
        }
        Step::Replace(outdated) => {
            let mut lines = Vec::new();
            for pod in outdated {
                api.delete(pod).await?;
                lines.push(format!("pod {} is not ready, so it is updated first", pod.name));
            }
            lines.join("\n")
        }
        Step::Release => {
            // The partition is set to 0 explicitly, because without one Kubernetes would create
            // some deleted pods from the old revision.
            let rolling = json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": 0 } });
            api.set_strategy(&set, rolling).await?;
            "the rolling update goes on".to_owned()
        }
        Step::End => {
            api.scale_to_zero(&args.deployment, &args.revision).await?;
            return Ok(None);
        }
    }))
}
