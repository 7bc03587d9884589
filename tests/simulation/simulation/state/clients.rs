//! Producers, consumers and an administrator. Each tells the model what it sent and was told.

use super::port::{Route, SimPartitionId, World};
use super::process::Server;
use super::rare::Rare;
use super::records::{encode, fetch, seen};
use super::reference::{Reach, View, Write};
use super::routine::clients::{hasty_writer, persistent_writer};
use super::routine::promise::Need;
use super::swarm::Feature;
use bytes::Bytes;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence};
use purlin_replication::partition::Acks;
use std::collections::BTreeMap;
use std::rc::Rc;

pub const RETRY_MS: u64 = 40;

/// Draws one to three writes, and reports them as sent.
pub fn draw_writes(
    world: &World,
    partition_id: SimPartitionId,
    transaction: Option<u64>,
) -> Vec<Write> {
    let draw = |_| {
        // Low keys are rewritten often. High ones seldom, so their tombstones get to expire.
        let first = (world.now() / world.swarm.keys_move_ms).unsigned_abs() * world.swarm.keys;
        let key = first + world.below(1 + world.below(world.swarm.keys * 2));
        let (id, sent) = (world.fresh_id(), world.now());
        let write =
            Write { id, key, tombstone: world.chance(30), transaction, sent, timestamp: sent };
        world.model.borrow_mut().sent(&world.named(partition_id), write);
        write
    };
    (0..=world.below(3)).map(draw).collect()
}

pub fn acknowledge(world: &World, writes: &[Write], base: Offset) {
    world.count(Rare::Acknowledged);
    for (offset, write) in (base.0..).zip(writes) {
        world.model.borrow_mut().acknowledged(write.id, offset, world.now());
    }
}

pub fn label(what: &str, partition_id: SimPartitionId, writes: &[Write]) -> String {
    let describe = |write: &Write| {
        format!(" {}:k{}{}", write.id, write.key, if write.tombstone { "=null" } else { "" })
    };
    format!("{what} {partition_id:?}{}", writes.iter().map(describe).collect::<String>())
}

/// How a Produce with `acks=all` ended.
pub enum Produced {
    At(Offset),
    /// Nothing was appended.
    Rejected,
    Unknown,
}

async fn produce(
    world: &World,
    partition_id: SimPartitionId,
    writes: &[Write],
    batch: Bytes,
) -> Produced {
    let handle = async move |server: Server| {
        let Some(partition) = server.partition(partition_id) else { return Produced::Rejected };
        match server.write(&partition, batch, Acks::All).await {
            Ok(produced) => produced,
            // A failed write may have left the batch in the file.
            Err(purlin_replication::partition::Error::Storage(_)) => Produced::Unknown,
            Err(_) => Produced::Rejected,
        }
    };
    let response = world
        .send_request(Route::Leader(partition_id), label("produce", partition_id, writes), handle)
        .await;
    response.unwrap_or(Produced::Unknown)
}

/// An idempotent producer, which retries each batch until it is acknowledged.
pub async fn idempotent_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        write_until_deploy(&world).await;
    }
}

async fn write_until_deploy(world: &World) {
    let (id, deploys) = (ProducerId(world.fresh_id() as i64), world.deploys.get());
    let mut sequences = BTreeMap::new();
    while !world.is_calm.get() && world.deploys.get() == deploys {
        let partition_id = world.any_partition();
        let waiting = world.waiting("an idempotent producer", Need::Commit(partition_id));
        let writes = draw_writes(world, partition_id, None);
        let sequence: &mut i32 = sequences.entry(partition_id).or_default();
        let batch = encode(&writes, Some((id, ProducerEpoch(0), Sequence(*sequence))));
        *sequence += writes.len() as i32;
        while world.exists(partition_id) {
            if let Produced::At(base) = produce(world, partition_id, &writes, batch.clone()).await {
                acknowledge(world, &writes, base);
                break;
            }
            world.sleep(RETRY_MS).await;
        }
        drop(waiting);
        world.pause(1).await;
    }
}

/// One attempt without a producer id. Returns whether it was acknowledged.
pub async fn write_once(world: &World, partition_id: SimPartitionId) -> bool {
    let writes = draw_writes(world, partition_id, None);
    match produce(world, partition_id, &writes, encode(&writes, None)).await {
        Produced::At(base) => {
            acknowledge(world, &writes, base);
            return true;
        }
        Produced::Rejected => {
            world.count(Rare::Rejected);
            writes.iter().for_each(|write| world.model.borrow_mut().rejected(write.id));
        }
        Produced::Unknown => {}
    }
    false
}

/// A producer that never retries.
pub async fn plain_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        write_once(&world, world.any_partition()).await;
        world.pause(2).await;
    }
}

/// Sends batches with `acks=0`, a few milliseconds apart, which leaves uncommitted tails.
pub async fn burst(world: Rc<World>, partition_id: SimPartitionId, batches: u64) {
    for _ in 0..batches {
        let writes = draw_writes(&world, partition_id, None);
        let batch = encode(&writes, None);
        world.send(
            Route::Leader(partition_id),
            label("burst", partition_id, &writes),
            async move |server| {
                drop(
                    server
                        .partition(partition_id)
                        .map(|partition| partition.append(batch, Acks::None)),
                );
            },
        );
        world.sleep(world.below(8)).await;
    }
}

pub async fn burst_writer(world: Rc<World>) {
    while !world.is_calm.get() {
        burst(Rc::clone(&world), world.any_partition(), 2 + world.below(3)).await;
        world.pause(4).await;
    }
}

/// Ends once every partition has acknowledged a write.
pub async fn probe(world: Rc<World>) {
    for at in 0..world.data_partitions().len() {
        while !write_once(&world, world.data_partitions()[at]).await {
            world.sleep(200).await;
        }
    }
}

/// Deletes a part of the committed records now and then, also while writers are idle.
pub async fn deleter(world: Rc<World>) {
    while !world.is_calm.get() {
        world.sleep(100 + world.below(900)).await;
        let partition_id = world.any_partition();
        if world.swarm.topics[partition_id.topic].takes_deletions {
            delete_once(&world, partition_id).await;
        }
    }
}

/// Deletes a part of the committed records, and retries through a failover.
pub async fn delete_soon(world: Rc<World>, partition_id: SimPartitionId) {
    while !world.is_calm.get() && delete_once(&world, partition_id).await.is_none() {
        world.sleep(RETRY_MS).await;
    }
}

/// `None` unless the deletion was acknowledged.
async fn delete_once(world: &World, partition_id: SimPartitionId) -> Option<()> {
    let route = Route::Leader(partition_id);
    let list = async move |server: Server| server.partition(partition_id)?.offsets().ok();
    let offsets = world.send_request(route, "offsets".to_owned(), list).await??;
    let held = offsets.high_watermark.0 - offsets.log_start.0;
    let upto = offsets.log_start.0 + world.below(held.max(0) as u64 + 1) as i64;
    world.model.borrow_mut().deletion_sent(&world.named(partition_id), upto, world.now());
    let delete =
        async move |server: Server| server.delete_records(partition_id, Offset(upto)).await;
    let start = world
        .send_request(route, format!("delete {partition_id:?} below {upto}"), delete)
        .await??;
    world.count(Rare::RecordsDeleted);
    world.model.borrow_mut().start_reported(&world.named(partition_id), start.0, world.now());
    Some(())
}

/// Reads whole partitions in small fetches, each from one leader, while compaction goes on.
pub async fn scanner(world: Rc<World>) {
    while !world.is_calm.get() {
        world.sleep(200 + world.below(800)).await;
        if let Some(view) = scan(&world, world.any_partition()).await {
            world.count(Rare::Scan);
            world.observe(view);
        }
    }
}

async fn scan(world: &World, partition_id: SimPartitionId) -> Option<View> {
    let began = world.now();
    let list = async move |server: Server| {
        let partition = server.partition(partition_id).filter(|partition| partition.is_leader())?;
        Some((server.node, partition.offsets().ok()?))
    };
    let (node, offsets) =
        world.send_request(Route::Leader(partition_id), "offsets".to_owned(), list).await??;
    let (mut next, mut records) = (offsets.log_start.0, Vec::new());
    while next < offsets.last_stable.0 {
        let read = async move |server: Server| {
            let partition = server.partition(partition_id)?;
            partition.leadership().filter(|(epoch, _)| *epoch == offsets.leader_epoch)?;
            fetch(&partition, next, 400).await.ok()
        };
        let fetched = world
            .send_request(Route::Node(node), format!("fetch {partition_id:?} at {next}"), read)
            .await??;
        records.extend(fetched.records.iter().map(seen));
        next = Some(fetched.next).filter(|after| *after > next)?;
    }
    Some(View {
        observer: format!("a consumer of node {node}"),
        partition: world.named(partition_id),
        began,
        ended: world.now(),
        start: offsets.log_start.0,
        end: next,
        reach: Reach::Lagging,
        snapshot: false,
        records,
    })
}

/// The clients of a run, other than those of [`super::coordinated`].
pub fn of_run(world: &Rc<World>) -> Vec<super::Client> {
    let (swarm, own) = (&world.swarm, || Rc::clone(world));
    let mut all: Vec<super::Client> = vec![Box::pin(idempotent_writer(own()))];
    if swarm.writers > 1 {
        all.push(Box::pin(plain_writer(own())));
    }
    if swarm.has(Feature::Bursts) {
        all.push(Box::pin(burst_writer(own())));
    }
    if swarm.has(Feature::DeleteRecords) {
        all.push(Box::pin(deleter(own())));
    }
    if swarm.inspect_percent > 0 {
        all.push(Box::pin(scanner(own())));
    }
    if swarm.has(Feature::Routine) {
        all.push(Box::pin(hasty_writer(own())));
        // Only in these runs is `acks=1` owed where `acks=all` is not.
        if swarm.has(Feature::AnyReplication) || swarm.has(Feature::SlowFollowers) {
            all.push(Box::pin(persistent_writer(own())));
        }
    }
    all
}
