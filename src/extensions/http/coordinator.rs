//! Finds the node that coordinates a group. HTTP requests that name a consumer are all served
//! there, whichever node received them, so that they find the same consumer.

use crate::{Error, Session};
use futures::FutureExt as _;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::{Backoff, Retry};
use purlin_client_core::coordinator::Coordinator;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for a coordinator. The wait is long enough for a cluster's first group,
/// which must wait for the offsets topic to be created.
pub(crate) const COORDINATOR_WAIT: Duration = Duration::from_secs(10);

pub(crate) async fn coordinator(
    session: &Session,
    group: &str,
    wait: Duration,
) -> Result<NodeId, Error> {
    let coordinator = Coordinator::new(Arc::clone(&session.cluster), group);
    Ok(Retry::new(Backoff::new(20), wait).run(|| coordinator.node().boxed()).await?)
}
