//! The clients that only routine runs have.

use super::super::clients::{Produced, RETRY_MS, draw_writes, label, write_once};
use super::super::coordinated::{GROUPS, read_offset};
use super::super::port::{Place, Route, World};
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
async fn append_once(world: &World, place: Place) -> bool {
    let writes = draw_writes(world, place, None);
    let batch = encode(&writes, None);
    let handle = async move |server: Server| {
        let partition = server.partition(place)?;
        server.write(&partition, batch, Acks::Leader).await.ok()
    };
    let response = world.ask(Route::Leader(place), label("acks=1", place, &writes), handle);
    let Some(Produced::At(base)) = response.await.flatten() else { return false };
    world.count(Rare::AcknowledgedByLeader);
    for (offset, write) in (base.0..).zip(&writes) {
        if !world.lag.withhold(Receipt { place, id: write.id, offset }) {
            // The record must stay at its offset, but readers need not see it yet.
            world.model.borrow_mut().acknowledged(write.id, offset, Time::MAX);
        }
    }
    true
}

/// Retries with `acks=1` until a write is acknowledged, or its topic is gone.
async fn append(world: &World, place: Place) {
    let _waiting = world.waiting("a producer with acks=1", Need::Append(place));
    while world.exists(place) && !append_once(world, place).await {
        world.sleep(RETRY_MS).await;
    }
}

/// Writes with `acks=1`, so often that the leader is usually ahead of its followers.
pub async fn hasty_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        append_once(&world, world.any_place()).await;
        // A slow follower is far behind anyway, and long logs make the model slow.
        let pause_ms_max = if world.lag.is_slow(world.now_ms.get()) { 1_000 } else { 30 };
        world.sleep(world.below(pause_ms_max)).await;
        world.await_work().await;
    }
}

/// Writes with `acks=1`, and complains if it has to wait.
pub async fn persistent_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        append(&world, world.any_place()).await;
        world.pause(4).await;
    }
}

/// Writes more to each partition than a slow follower can copy in so long.
pub async fn outrun_followers(world: Rc<World>, span_ms: i64) {
    for _ in 0..span_ms / BATCH_MS {
        for place in world.data_places() {
            append(&world, place).await;
        }
    }
}

/// Ends once each partition has served it as promised: a write, a read and a group's offset.
pub async fn visitor(world: Rc<World>, promises: Vec<(Place, Promise)>) {
    for (place, promise) in promises {
        if promise == Promise::Appends {
            append(&world, place).await;
        }
        if promise != Promise::Commits {
            continue;
        }
        let _waiting = world.waiting("a new application", Need::Commit(place));
        while !write_once(&world, place).await {
            world.sleep(RETRY_MS).await;
        }
        let read = async move |server: Server| {
            let partition = server.partition(place).filter(|it| it.is_leader())?;
            let offsets = partition.offsets().ok()?;
            let from = offsets.log_start.0.max(offsets.last_stable.0 - 1);
            fetch(&partition, from, 400).await.inspect_err(|error| server.refuse(error)).ok()
        };
        while world.ask(Route::Leader(place), "fetch".to_owned(), read).await.flatten().is_none() {
            world.sleep(RETRY_MS).await;
        }
        while world.swarm.has(Feature::GroupOffsets)
            && read_offset(&world, GROUPS[0], place, false).await.is_none()
        {
            world.sleep(RETRY_MS).await;
        }
    }
}
