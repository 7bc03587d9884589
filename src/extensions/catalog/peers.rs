//! Calls between nodes about restore points and the bucket.
//!
//! The *bucket* is the cluster's object store. A *restore point* (or *point*) saves there the
//! offsets of all groups and partitions, as of one moment. The *keeper* is the node that takes
//! points and writes the *catalog*, which stores them. A `u64` in a call is a point's id.

use super::ends::RequiredOffsets;
use super::service::{CatalogService, flush_locally};
use super::ties;
use purlin_base::env::spawn;
use purlin_base::types::point::Saved;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use purlin_broker::kafka::tiered_storage::Removal;
use purlin_rpc::{Declined, Message, Payload, Request, Service};
use purlin_tiering::limits::FLUSH_MS_MAX;
use purlin_tiering::{
    LedPartition, Outcome, PolledOffsets, SaveProgress, UploadOrder, UploadResult,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a call about a restore point or the bucket may take.
const BUCKET_CALL_MS: u64 = 3_000;

/// The error for the calls that no node sends any more.
const RETIRED_CALL: &str = "this call is no longer served";

/// The reply to a call: a value, or an error message.
pub(super) type Reply<T = ()> = purlin_rpc::Reply<Result<T, String>>;

/// A request from one node to another, or to itself.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// No node sends this. The variant stays because calls are encoded by their position in the
    /// enum.
    PauseCommits(u64, Vec<(PartitionIndex, LeaderEpoch)>, Reply),
    /// Resumes the transaction commits that `PauseBeside` has paused. Fails if the pause has
    /// already timed out.
    ResumeCommits(u64, Reply),
    /// Asks a leader for the offsets of its partitions. If a point's id is given, the leader keeps
    /// their records available for that point's upload.
    PollOffsets(Option<u64>, Vec<LedPartition>, Reply<Vec<PolledOffsets>>),
    /// No node sends this. The variant stays because calls are encoded by their position in the
    /// enum.
    Save(u64, Vec<UploadOrder>, Reply<Option<Vec<Saved>>>),
    /// Tells a leader that the point is given up, so that it can resume compaction.
    Abandon(u64, Reply),
    /// Asks the keeper for a restore point now.
    Flush(Reply),
    /// Asks a node whether it can reach the bucket.
    Probe(Reply),
    /// Asks the keeper to check the stored catalog.
    Verify(Reply),
    /// Asks a leader to upload records before their deletion. The number says for how many
    /// milliseconds the partitions of a topic that is being deleted refuse writes.
    PrepareRemovals(Vec<Removal>, u32, Reply<Vec<SaveProgress>>),
    /// Asks the keeper where these partitions end in the latest stored point. It first takes a new
    /// point if one of them ends below its required offset.
    SavedEnds(RequiredOffsets, Reply<Vec<Offset>>),
    /// Pauses transaction commits in these shards (partitions of `__transaction_state`), and waits
    /// for the commits that are under way. Commits to the named topics are ignored, because the
    /// point leaves those topics out. Returns each shard's end offset, or `None` if a commit is
    /// stuck.
    PauseBeside(u64, Vec<LedPartition>, BTreeSet<String>, Reply<Option<Vec<Offset>>>),
    /// Reads the commits at these offsets of a partition of `__transaction_state`. Returns, for
    /// each, the topics and the partitions of `__consumer_offsets` that it wrote to.
    Ties(LedPartition, Range<Offset>, Reply<ties::Page>),
    /// Asks a leader to upload its partitions' records for a point. Returns `None` while the upload
    /// is still running.
    Copy(u64, Vec<UploadOrder>, Reply<Option<Vec<UploadResult>>>),
    /// Asks a leader which topics are still uploading for a point.
    Uploading(u64, Reply<Vec<TopicId>>),
    /// Asks a leader to go on with these topics' uploads even after their points have ended.
    /// Returns each upload's outcome, or `None` while it still runs.
    Follow(Vec<(u64, TopicId)>, Reply<Vec<Option<Outcome>>>),
}

impl Message for Call {
    const SERVICE: Service = Service::Bucket;

    fn limit(&self) -> Duration {
        let is_flush = matches!(self, Self::Flush(_) | Self::SavedEnds(..));
        Duration::from_millis(if is_flush { FLUSH_MS_MAX } else { BUCKET_CALL_MS })
    }
}

/// Calls any node, also this one.
pub(super) async fn call<T: DeserializeOwned>(
    service: &Arc<CatalogService>,
    node: NodeId,
    call: impl FnOnce(Reply<T>) -> Call,
) -> Result<T, String> {
    let request = Request::new(call);
    let response = match node == service.node {
        true => {
            request
                .call_local_handler(async |request| service.serve_peer(&request).await.ok())
                .await
        }
        false => service.peers.call(node, request).await.ok(),
    };
    response.unwrap_or_else(|| Err(format!("node {node} does not respond")))
}

/// Asks a leader to upload what is about to be deleted.
pub(crate) async fn prepare_removals(
    service: &Arc<CatalogService>,
    leader: NodeId,
    removals: Vec<Removal>,
    write_block: Duration,
) -> Result<Vec<SaveProgress>, String> {
    call(service, leader, |reply| {
        Call::PrepareRemovals(removals, write_block.as_millis() as u32, reply)
    })
    .await
}

/// Returns each partition's end offset in the latest stored point. If one is below its required
/// offset, the keeper takes a new point first.
pub(crate) async fn saved_ends(
    service: &Arc<CatalogService>,
    required: RequiredOffsets,
) -> Result<Vec<Offset>, String> {
    let keeper = service.metadata.image().bucket_keeper().ok_or("there is no controller")?;
    call(service, keeper, |reply| Call::SavedEnds(required, reply)).await
}

impl CatalogService {
    /// Serves another node's call.
    pub async fn serve_peer(self: &Arc<Self>, request: &Payload) -> Result<Payload, Declined> {
        let call: Call = request.decode()?;
        self.peers.serve(call.limit(), respond(Arc::clone(self), call)).await
    }
}

async fn respond(service: Arc<CatalogService>, call: Call) -> Option<Payload> {
    let transactions = service.coordinators.transactions();
    let tiering = Arc::clone(&service.tiering);
    let require =
        |is_done: bool, cause: &str| is_done.then_some(()).ok_or_else(|| cause.to_owned());
    Some(match call {
        Call::PauseCommits(.., reply) => reply.with(&Err(RETIRED_CALL.to_owned())),
        Call::Save(.., reply) => reply.with(&Err(RETIRED_CALL.to_owned())),
        Call::PauseBeside(point, led, lagging, reply) => {
            let shards = Vec::from_iter(led.iter().map(|shard| (shard.index, shard.epoch)));
            if !transactions.pause_commits(point, &shards, &lagging).await {
                return Some(reply.with(&Ok(None)));
            }
            let shared_service = Arc::clone(&service);
            let ends = move || {
                led.iter().map(|shard| ties::end(&shared_service, *shard)).collect::<Result<_, _>>()
            };
            reply.with(&spawn::blocking("restore point", ends).await?.map(Some))
        }
        Call::Ties(shard, offsets, reply) => {
            let shared_service = Arc::clone(&service);
            let read = move || {
                ties::page(&shared_service, shard, offsets).map_err(|error| error.to_string())
            };
            reply.with(&spawn::blocking("restore point", read).await?)
        }
        Call::ResumeCommits(point, reply) => reply.with(&require(
            transactions.resume_commits(point),
            "reading the offsets takes longer than commits may wait",
        )),
        Call::PollOffsets(point, led, reply) => {
            let poll_offsets = move || tiering.points().poll_offsets(&tiering, point, &led);
            reply.with(&spawn::blocking("restore point", poll_offsets).await?)
        }
        Call::Copy(point, orders, reply) => {
            reply.with(&tiering.points().save(&tiering, point, orders).await)
        }
        Call::Uploading(point, reply) => reply.with(&Ok(tiering.points().uploading(point))),
        Call::Follow(jobs, reply) => {
            let follow = |(point, topic)| tiering.points().follow(point, topic);
            reply.with(&Ok(jobs.into_iter().map(follow).collect()))
        }
        Call::PrepareRemovals(removals, write_block_ms, reply) => {
            let prepare = move || {
                removals
                    .into_iter()
                    .map(|removal| tiering.prepare_removal(removal, write_block_ms))
                    .collect()
            };
            reply.with(&Ok(spawn::blocking("removals", prepare).await?))
        }
        Call::SavedEnds(required, reply) => {
            let ends = service.shared.stored.extend_to(&required, flush_locally(&service)).await;
            reply.with(&Ok(ends))
        }
        Call::Abandon(point, reply) => {
            tiering.points().abandon(point);
            reply.with(&Ok(()))
        }
        Call::Verify(reply) => {
            service.mark_unverified();
            reply.with(&Ok(()))
        }
        Call::Flush(reply) => {
            reply.with(&require(flush_locally(&service).await, "no restore point was taken"))
        }
        Call::Probe(reply) => reply.with(&tiering.probe().await.map_err(|error| error.to_string())),
    })
}
