//! Connects to a cluster that receives a copy of the cluster under test: a node that was restored
//! from a backup, or the standby, a second cluster that mirrors it.

use crate::workload::options::cluster_options;
use purlin_client_core::{Address, Cluster};
use std::error::Error;
use std::sync::Arc;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

pub(super) async fn connect_to_target(
    address: Address,
) -> Result<Arc<Cluster>, purlin_client_core::Error> {
    let mut options = cluster_options(vec![address], "torture-state");
    // The timeouts are long, because no fault slows this cluster down, so a delay only means a busy
    // machine.
    (options.request_timeout_ms, options.first_timeout_ms) = (60_000, 60_000);
    Cluster::connect(options).await
}
