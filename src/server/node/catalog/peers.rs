//! Calls between nodes about restore points and the bucket. They need `Feature::BucketClaims`.

use super::super::admin::Vitals;
use crate::env::spawn;
use crate::limits::backup::BUCKET_CALL_MS;
use crate::limits::remote::FLUSH_MS_MAX;
use crate::rpc::{Declined, Payload, Pool};
use crate::tiering::{Led, Order};
use crate::types::{LeaderEpoch, NodeId, PartitionIndex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Variants are only ever appended. Each response is a `Result<_, String>`, by default of `()`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    PauseCommits(u64, Vec<(PartitionIndex, LeaderEpoch)>),
    ResumeCommits(u64),
    /// Gives `Vec<Surveyed>`.
    Survey(Option<u64>, Vec<Led>),
    /// Gives `Option<Vec<Saved>>`.
    Save(u64, Vec<Order>),
    Abandon(u64),
    /// Asks the keeper for a restore point now.
    Flush,
    Probe,
    /// Asks the keeper to check the stored catalog.
    Doubt,
}

impl Call {
    fn limit(&self) -> Duration {
        Duration::from_millis(if matches!(self, Self::Flush) {
            FLUSH_MS_MAX
        } else {
            BUCKET_CALL_MS
        })
    }
}

#[derive(Debug)]
pub(super) struct Peers {
    pool: Pool,
    control: Handle,
    data: Handle,
}

impl Peers {
    pub(super) fn new(pool: Pool, control: Handle, data: Handle) -> Self {
        Self { pool, control, data }
    }
}

/// Calls any node, also this one.
pub(super) async fn call<T: DeserializeOwned>(
    vitals: &Arc<Vitals>,
    node: NodeId,
    call: Call,
) -> Result<T, String> {
    let Peers { pool, control, .. } = &vitals.catalog.peers;
    let response = if node == vitals.broker.node_id() {
        serve(Arc::clone(vitals), call).await
    } else {
        let peer = vitals.metadata.image().broker(node).map(|it| pool.control(node, &it.rpc));
        let (request, limit) = (Payload::encode(&call), call.limit());
        // The call may open the connection, which heartbeats share.
        spawn::run_on(
            control,
            "bucket call",
            async move { peer?.bucket(request, limit).await.ok() },
        )
        .await
        .flatten()
    };
    response
        .and_then(|it| it.decode().ok())
        .unwrap_or_else(|| Err(format!("node {node} does not respond")))
}

pub(in crate::node) async fn serve_peer(
    vitals: Arc<Vitals>,
    request: &Payload,
) -> Result<Payload, Declined> {
    serve(vitals, request.decode()?)
        .await
        .ok_or_else(|| Declined("the call was not completed".to_owned()))
}

async fn serve(vitals: Arc<Vitals>, call: Call) -> Option<Payload> {
    let data = vitals.catalog.peers.data.clone();
    spawn::run_on(&data, "bucket call", async {
        timeout(call.limit(), respond(vitals, call)).await
    })
    .await?
    .ok()?
}

async fn respond(vitals: Arc<Vitals>, call: Call) -> Option<Payload> {
    let (transactions, tiering) = (vitals.coordinators.transactions(), Arc::clone(&vitals.tiering));
    let unless = |is_done: bool, cause: &str| Payload::encode(&is_done.then_some(()).ok_or(cause));
    Some(match call {
        Call::PauseCommits(point, shards) => unless(
            transactions.pause_commits(point, &shards).await,
            "a transaction does not complete its commit",
        ),
        Call::ResumeCommits(point) => unless(
            transactions.resume_commits(point),
            "reading the offsets takes longer than commits may wait",
        ),
        Call::Survey(point, led) => Payload::encode(
            &spawn::blocking("restore point", move || {
                tiering.points().survey(&tiering, point, &led)
            })
            .await?,
        ),
        Call::Save(point, orders) => {
            Payload::encode(&tiering.points().save(&tiering, point, orders).await)
        }
        Call::Abandon(point) => {
            tiering.points().abandon(point);
            Payload::encode(&Ok::<(), String>(()))
        }
        Call::Doubt => {
            vitals.catalog.doubt();
            Payload::encode(&Ok::<(), String>(()))
        }
        Call::Flush => unless(super::flush_here(&vitals).await, "no restore point was taken"),
        Call::Probe => Payload::encode(&tiering.probe().await.map_err(|it| it.to_string())),
    })
}
