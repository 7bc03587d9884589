//! Connects the web console to this node by implementing the console's `Host` for `Probes`, the
//! state behind the admin port. `Probes::sources` holds the node's services, and is set once the
//! metadata is loaded. Until then, `Probes::stage` says why the node is not ready.

use super::admin::Probes;
use super::health::readiness::not_serving;
use crate::endpoints::delegation;
use axum::Router;
use futures::future::BoxFuture;
use purlin_admin_api::health::Finding;
use purlin_admin_api::queues::ClusterQueues;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_console::limits::console::SAMPLE_MS;
use purlin_console::{Host, Local};
use purlin_metadata::state::Endpoint;
use purlin_metadata::state::configs::advertised;
use std::sync::Arc;
use std::time::Duration;

/// Starts sampling traffic for the charts, and returns the console's routes.
pub(crate) fn start(probes: &Arc<Probes>, shutdown: &Shutdown) -> Router {
    spawn::spawn("traffic samples", sample(Arc::clone(probes), shutdown.clone()));
    purlin_console::routes(Arc::<Probes>::clone(probes), shutdown.clone())
}

/// Samples the node's traffic periodically, until the shutdown.
async fn sample(probes: Arc<Probes>, mut shutdown: Shutdown) {
    loop {
        let pause_ms =
            probes.sources.get().map_or(SAMPLE_MS, |sources| sources.health.traffic.sample());
        if tokio::time::timeout(Duration::from_millis(pause_ms), shutdown.wait()).await.is_ok() {
            return;
        }
    }
}

impl Host for Probes {
    fn local(&self) -> Result<Local, &'static str> {
        let sources = self.sources.get().ok_or(self.stage)?;
        let node = sources.broker.node_id();
        let image = sources.handles.metadata.image();
        let registered = &sources.broker.registration.endpoints;
        let own_broker = image.broker(node).filter(|broker| broker.endpoints == *registered);
        let current = |endpoint: &Endpoint| {
            Some(advertised::endpoint(image.state(), own_broker?, &endpoint.listener)?.into_owned())
        };
        let handles = Arc::clone(&sources.handles);
        Ok(Local {
            connect: Arc::new(move |caller, options| {
                delegation::connect(&handles, caller, options)
            }),
            node,
            has_schemas: image.topic_by_name(purlin_coordinator::SCHEMAS_TOPIC).is_some(),
            commit: crate::release::commit(),
            image: Arc::clone(&image),
            config: Arc::clone(&sources.handles.config),
            endpoints: registered
                .iter()
                .map(|endpoint| current(endpoint).unwrap_or_else(|| endpoint.clone()))
                .collect(),
        })
    }

    fn queues(&self) -> BoxFuture<'_, ClusterQueues> {
        Box::pin(async move {
            match self.sources.get() {
                Some(sources) => sources.delivery.cluster_figures().await,
                None => ClusterQueues { partitions: Vec::new(), unreachable: Vec::new() },
            }
        })
    }

    fn mirrors(&self) -> BoxFuture<'_, Vec<serde_json::Value>> {
        Box::pin(async move {
            match self.sources.get() {
                Some(sources) => {
                    let descriptions = sources.mirrors.describe_all().await;
                    descriptions.iter().map(|mirror| serde_json::json!(mirror)).collect()
                }
                None => Vec::new(),
            }
        })
    }

    fn findings(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async move {
            match self.sources.get() {
                Some(sources) => sources.health.findings().await,
                None => vec![not_serving(self.stage)],
            }
        })
    }
}
