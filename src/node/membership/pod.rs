//! The membership changes that a node makes by itself if the Helm chart has deployed it. In other
//! deployments, an operator makes them by hand.
//!
//! A pod's volume survives a scale-down, so a later pod may find the data directory of a removed
//! node. That pod joins again as a new node. A pod also keeps its address if its volume is lost.
//! The new node in that pod then removes the old node with the same address from the cluster.

use crate::{Error, data_dir};
use purlin_base::env::disk::{Disk, RealDisk};
use purlin_base::env::{coalesced_timer, spawn};
use purlin_metadata::state::{UnregisterBroker, succession};
use purlin_metadata::{Cause, Command, Response};
use purlin_settings::config::POD_VARIABLE;
use purlin_storage::{read_small, replace_small};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file in the data directory that names the pod in which the node last served.
const FILE: &str = "pod";

/// The time between two checks for *retired* nodes: those that this node has replaced, and that no
/// longer have a vote or a replica. One is removed only once two checks in a row have found it,
/// which gives an operator's script the time to remove it first.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The Kubernetes pod in which this node runs.
#[derive(Debug)]
pub(crate) struct Pod {
    uid: String,
    data_dir: PathBuf,
}

impl Pod {
    /// Returns `None` unless the Helm chart has put the pod's id into the environment.
    pub(crate) fn of(data_dir: &Path) -> Option<Self> {
        Some(Self { uid: std::env::var(POD_VARIABLE).ok()?, data_dir: data_dir.to_owned() })
    }

    /// Records the pod, and then keeps removing the nodes that it has replaced.
    pub(crate) async fn run(self, metadata: purlin_metadata::Handle) {
        let record =
            move || replace_small(&RealDisk, &self.data_dir.join(FILE), self.uid.as_bytes());
        if let Some(Err(error)) = spawn::blocking("pod", record).await {
            purlin_base::warn!(%error, "cannot record this pod in the data directory");
        }
        remove_predecessors(&metadata).await;
    }

    /// Renames the data directory aside if the node exited because it was removed, so that the next
    /// start joins as a new node. Nothing is done in the pod in which the node last served, because
    /// that pod is about to be deleted and must not join again.
    pub(crate) fn clear_if_removed(&self, exit_error: &Error) {
        let served_in = read_small(&RealDisk, &self.data_dir.join(FILE)).ok().flatten();
        if !matches!(exit_error, Error::Removed(_))
            || served_in.as_deref() == Some(self.uid.as_bytes())
        {
            return;
        }
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        match data_dir::rename_aside(&disk, &self.data_dir, "removed", "old") {
            Ok(aside) => purlin_base::warn!(
                aside = %aside.display(),
                "set the directory of a removed node aside; the next start joins as a new node"
            ),
            Err(error) => {
                purlin_base::error!(%error, "cannot set the directory of a removed node aside; delete this pod's claim")
            }
        }
    }
}

/// Keeps removing the retired nodes from the cluster. Never returns.
async fn remove_predecessors(metadata: &purlin_metadata::Handle) {
    let mut earlier = Vec::new();
    loop {
        let status = metadata.status();
        let retired = succession::retired(metadata.image().state(), &status.voters, status.node_id);
        for &node_id in retired.iter().filter(|id| earlier.contains(*id)) {
            let removal = metadata.propose(Command::UnregisterBroker(UnregisterBroker { node_id }));
            let cause = Cause::rule("its pod has started again as another node");
            let outcome = cause.scope(removal).await;
            match outcome {
                Ok(Response::UnregisterBroker(Ok(()))) => {
                    purlin_base::info!(node = %node_id, "removed the node that this pod has replaced");
                }
                _ => {
                    purlin_base::warn!(node = %node_id, ?outcome, "cannot remove the node that this pod has replaced; trying again")
                }
            }
        }
        earlier = retired;
        coalesced_timer::sleep(CHECK_INTERVAL).await;
    }
}
