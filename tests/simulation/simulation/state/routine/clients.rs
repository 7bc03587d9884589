//! The clients that only routine runs have.

use super::super::clients::{Produced, RETRY_MS, draw_writes, label, write_once};
use super::super::coordinated::{GROUPS, read_offset};
use super::super::port::{Route, World};
use super::super::process::Server;
use super::super::rare::Rare;
use super::super::records::{encode, fetch};
use super::super::reference::Time;
use super::super::swarm::Feature;
use purlin::partition::Acks;
use std::rc::Rc;

/// Writes with `acks=1`, so often that the leader is usually ahead of its followers.
pub async fn hasty_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        let place = world.any_place();
        let writes = draw_writes(&world, place, None);
        let batch = encode(&writes, None);
        let handle = async move |server: Server| {
            let (partition, mut acks) = (server.partition(place)?, Acks::Leader);
            let appended = partition.append_produced(batch.into(), &mut acks, None);
            let appended = appended.inspect_err(|error| server.refuse(error)).ok()?;
            Some(match acks {
                Acks::All => server.committed(&partition, appended).await,
                _ => Produced::At(appended.base_offset),
            })
        };
        let response = world.ask(Route::Leader(place), label("acks=1", place, &writes), handle);
        if let Some(Produced::At(base)) = response.await.flatten() {
            world.count(Rare::AcknowledgedByLeader);
            for (offset, write) in (base.0..).zip(&writes) {
                // The record must stay at its offset, but readers need not see it yet.
                world.model.borrow_mut().acknowledged(write.id, offset, Time::MAX);
            }
        }
        world.sleep(world.below(30)).await;
        world.await_work().await;
    }
}

/// Ends once it has written and read each partition, and fetched a group's offset.
pub async fn visitor(world: Rc<World>) {
    for place in world.data_places() {
        let _waiting = world.waiting("a new application");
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
