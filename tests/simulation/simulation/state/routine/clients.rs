//! The clients that only routine runs have.

use super::super::clients::{Produced, RETRY_MS, draw_writes, label, write_once};
use super::super::coordinated::{GROUPS, read_offset};
use super::super::port::{Route, SimPartitionId, World};
use super::super::process::Server;
use super::super::rare::Rare;
use super::super::records::{encode, fetch};
use super::super::reference::Time;
use super::super::swarm::Feature;
use super::lag::{BATCH_MS, Receipt};
use super::promise::{Need, Promise};
use purlin_replication::partition::Acks;
use std::rc::Rc;

/// One attempt with `acks=1`. Returns whether it was acknowledged.
async fn append_once(world: &World, partition_id: SimPartitionId) -> bool {
    let writes = draw_writes(world, partition_id, None);
    let batch = encode(&writes, None);
    let handle = async move |server: Server| {
        let partition = server.partition(partition_id)?;
        server.write(&partition, batch, Acks::Leader).await.ok()
    };
    let response = world.send_request(
        Route::Leader(partition_id),
        label("acks=1", partition_id, &writes),
        handle,
    );
    let Some(Produced::At(base)) = response.await.flatten() else { return false };
    world.count(Rare::AcknowledgedByLeader);
    for (offset, write) in (base.0..).zip(&writes) {
        if !world.lag.withhold(Receipt { partition_id, id: write.id, offset }) {
            // The record must stay at its offset, but readers need not see it yet.
            world.model.borrow_mut().acknowledged(write.id, offset, Time::MAX);
        }
    }
    true
}

/// Retries with `acks=1` until a write is acknowledged, or its topic is gone.
async fn append(world: &World, partition_id: SimPartitionId) {
    let _waiting = world.waiting("a producer with acks=1", Need::Append(partition_id));
    while world.exists(partition_id) && !append_once(world, partition_id).await {
        world.sleep(RETRY_MS).await;
    }
}

/// Writes with `acks=1`, so often that the leader is usually ahead of its followers.
pub async fn hasty_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        append_once(&world, world.any_partition()).await;
        // A slow follower is far behind anyway, and long logs make the model slow.
        let pause_ms_max = if world.lag.is_slow(world.now_ms.get()) { 1_000 } else { 30 };
        world.sleep(world.below(pause_ms_max)).await;
        world.await_work().await;
    }
}

/// Writes with `acks=1`, and complains if it has to wait.
pub async fn persistent_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        append(&world, world.any_partition()).await;
        world.pause(4).await;
    }
}

/// Writes more to each partition than a slow follower can copy in so long.
pub async fn outrun_followers(world: Rc<World>, span_ms: i64) {
    for _ in 0..span_ms / BATCH_MS {
        for partition_id in world.data_partitions() {
            append(&world, partition_id).await;
        }
    }
}

/// Ends once each partition has served it as promised: a write, a read and a group's offset.
pub async fn visitor(world: Rc<World>, promises: Vec<(SimPartitionId, Promise)>) {
    for (partition_id, promise) in promises {
        if promise == Promise::Appends {
            append(&world, partition_id).await;
        }
        if promise != Promise::Commits {
            continue;
        }
        let _waiting = world.waiting("a new application", Need::Commit(partition_id));
        while !write_once(&world, partition_id).await {
            world.sleep(RETRY_MS).await;
        }
        let read = async move |server: Server| {
            let partition = server.partition(partition_id).filter(|it| it.is_leader())?;
            let offsets = partition.offsets().ok()?;
            let from = offsets.log_start.0.max(offsets.last_stable.0 - 1);
            fetch(&partition, from, 400).await.inspect_err(|error| server.refuse(error)).ok()
        };
        while world
            .send_request(Route::Leader(partition_id), "fetch".to_owned(), read)
            .await
            .flatten()
            .is_none()
        {
            world.sleep(RETRY_MS).await;
        }
        while world.swarm.has(Feature::GroupOffsets)
            && read_offset(&world, GROUPS[0], partition_id, false).await.is_none()
        {
            world.sleep(RETRY_MS).await;
        }
    }
}
