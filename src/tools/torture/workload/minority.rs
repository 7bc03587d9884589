//! Clients of nodes that are isolated from the majority, while clients can still reach all nodes.
//!
//! A probe reads directly from each isolated node. Its records go into the history, where the usual
//! checks find any that were not committed. Other clients know only the isolated node at first, and
//! have to find the majority.
//!
//! A key is the number by which the torture run's history identifies a partition. A `Process` is a
//! client's number in the history. The `World` is what all clients of the run share, including the
//! recorder of the history.

use super::driver::{DELIVERY_MS_MAX, Seen, Sender};
use super::options::{CLIENT_TIMEOUT_MS, RETRY_BACKOFF, producer_options};
use super::queue::{append_records, consumer_options, send, value_of};
use super::{World, retry_until};
use crate::check::{RESET, STRANDED};
use crate::history::{Action, Assign, Key, Kind, LogOffset, Op, Process, Step, Value};
use purlin_base::limits;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::protocol::records::{BatchIter, decode_records};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId};
use purlin_client_core::connection::Connection;
use purlin_client_core::consumer::Isolation;
use purlin_client_core::reader;
use purlin_client_core::{Address, Cluster, Consumer, ConsumerOptions, Error, Producer, StartAt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long a client may need to write and read every key on the majority. This allows 10 s for the
/// cluster to react to the isolation, and 8 s for a send to the isolated node to time out. The rest
/// is for an abandoned transaction, which blocks readers until it is aborted.
pub(crate) const REACH_MAJORITY_MAX: Duration = Duration::from_secs(40);

/// Pause between two rounds of the probe.
const PROBE_EVERY: Duration = Duration::from_millis(250);

/// How long a read waits for records.
const POLL_MAX: Duration = Duration::from_millis(200);

/// What clients must be able to do on the majority.
pub(crate) struct ClientGoal {
    /// The keys to write and read.
    keys: Vec<Key>,
    /// The isolation level at which the keys are read.
    isolation: Isolation,
}

impl ClientGoal {
    pub(crate) async fn new(world: &World, isolated: &[NodeId]) -> Self {
        let keys = writable_keys(world, isolated).await.unwrap_or_else(|_| world.keys());
        // With two nodes isolated, some partitions of the transaction log fall below their minimum
        // ISR. Their open transactions cannot end, and so block committed reads on the majority
        // too.
        let may_block = isolated.len() > 1 && world.load.has_txn;
        let isolation =
            if may_block { Isolation::ReadUncommitted } else { Isolation::ReadCommitted };
        Self { keys, isolation }
    }
}

/// The keys whose partitions keep their minimum ISR without the isolated nodes. With five nodes, the
/// minority can hold two of three replicas, and no client can then write anywhere.
pub(crate) async fn writable_keys(world: &World, isolated: &[NodeId]) -> Result<Vec<Key>, Error> {
    let cluster = world.cluster("torture-minority").await?;
    let mut keys = Vec::new();
    for (number, topic) in (0..).zip(world.topics()) {
        let info = cluster.require_topic(&topic).await?;
        for (index, partition) in (0..).zip(&info.partitions) {
            let remaining = partition.replicas.iter().filter(|node| !isolated.contains(node));
            if remaining.count() >= world.min_isr(number) {
                keys.extend(world.key(&topic, index));
            }
        }
    }
    Ok(keys)
}

/// A producer and a consumer that were given the address of one node only.
pub(crate) struct PinnedClient {
    address: Address,
    cluster: Arc<Cluster>,
    sender: Sender,
    consumer: Consumer,
    /// The client number under which reads are recorded. It is `None` if the consumer reads
    /// uncommitted records, which the history must not contain.
    reader: Option<Process>,
    keys: Vec<Key>,
}

impl PinnedClient {
    pub(crate) async fn connect(
        world: &World,
        address: &Address,
        goal: &ClientGoal,
    ) -> Result<Self, Error> {
        let ClientGoal { keys, isolation } = goal;
        let cluster = world.connect(vec![address.clone()], "torture-minority").await?;
        let options = producer_options(DELIVERY_MS_MAX);
        let sender = Sender::Native(Producer::start(cluster.clone(), options).await?);
        // An out-of-range offset resets the consumer to the start, which the checks then report as
        // a reader that went back.
        let options = ConsumerOptions {
            reset: Some(StartAt::Earliest),
            isolation: *isolation,
            patience_ms: u64::from(u32::MAX),
            ..consumer_options()
        };
        // The consumer gets its own client, because it has to find the majority by itself. With a
        // shared client, the producer's errors would refresh the metadata for both.
        let consumer_cluster = world.connect(vec![address.clone()], "torture-minority").await?;
        let mut consumer = Consumer::new(consumer_cluster, options);
        let mut partitions: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in keys.iter().map(|key| world.topic_partition(*key)) {
            partitions.entry(topic).or_default().push(partition);
        }
        for (topic, partitions) in partitions {
            consumer.assign(&topic, &partitions, StartAt::Tail(10)).await?;
        }
        let reader = (*isolation == Isolation::ReadCommitted).then(|| world.new_process());
        if let Some(reader) = reader {
            assign(world, reader, keys.clone());
        }
        Ok(Self { address: address.clone(), cluster, sender, consumer, reader, keys: keys.clone() })
    }

    /// Writes and reads until it has read a new record of every key, which only the majority has.
    pub(crate) async fn reach_majority(mut self, world: &World, until: Instant) {
        let first_new: BTreeMap<Key, Value> =
            self.keys.iter().map(|&key| (key, world.next_value(key))).collect_tree();
        let sender = &self.sender;
        let write = |key: Key| async move {
            let process = world.new_process();
            while !send(world, process, sender, vec![(key, world.next_value(key))]).await {
                if Instant::now() >= until {
                    return Some(key);
                }
                sleep(RETRY_BACKOFF).await;
            }
            None
        };
        let writing = futures::future::join_all(first_new.keys().copied().map(write));
        let reading = async {
            let mut unread: BTreeSet<Key> = first_new.keys().copied().collect_tree();
            while !unread.is_empty() && Instant::now() < until {
                for (key, rows) in poll(world, self.reader, &mut self.consumer).await {
                    if rows.iter().any(|(_, value)| Some(value) > first_new.get(&key)) {
                        unread.remove(&key);
                    }
                }
            }
            unread
        };
        let (unwritten, unread) = tokio::join!(writing, reading);
        let numbers = |keys: &mut dyn Iterator<Item = Key>| keys.map(|key| key.0).collect();
        let unwritten: Vec<u32> = numbers(&mut unwritten.into_iter().flatten());
        let unread: Vec<u32> = numbers(&mut unread.into_iter());
        if !unwritten.is_empty() || !unread.is_empty() {
            let brokers: Vec<i32> = self.cluster.snapshot().brokers.keys().map(|id| id.0).collect();
            let what = format!(
                "a client that began at the isolated node {} could not write keys {unwritten:?} or \
                 read new records of keys {unread:?}; it knows brokers {brokers:?}",
                self.address
            );
            // A `STRANDED` mark in the history reports a client that did not reach the majority.
            world.recorder.fault(STRANDED, what, true);
        }
    }
}

/// Starts a client on a node that is already isolated, with retries as an application would, and
/// requires it to reach the majority.
pub(crate) async fn join_late(world: &World, address: &Address, goal: &ClientGoal, until: Instant) {
    match retry_until(until, RETRY_BACKOFF, || PinnedClient::connect(world, address, goal)).await {
        Ok(client) => client.reach_majority(world, until).await,
        Err(error) => {
            let what = format!("no client could start at the isolated node {address}: {error}");
            world.recorder.fault(STRANDED, what, true);
        }
    }
}

/// Records in the history that `process` now reads `keys`.
fn assign(world: &World, process: Process, keys: Vec<Key>) {
    world.recorder.record_completed(process, Action::Assign(Assign { keys, from_start: false }));
}

/// Records in the history the start or the end of a read. `seen` has the offsets and values that it
/// returned, by key.
fn note_poll(world: &World, process: Process, kind: Kind, seen: Seen, error: Option<String>) {
    world.recorder.record_entry(process, kind, Action::Steps(vec![Step::Poll(seen)]), error);
}

/// Polls the consumer once, and records the read in the history if there is a `process`.
async fn poll(world: &World, process: Option<Process>, consumer: &mut Consumer) -> Seen {
    if let Some(process) = process {
        note_poll(world, process, Kind::Invoke, Seen::new(), None);
    }
    let mut seen = Seen::new();
    let error = match timeout(POLL_MAX, consumer.next()).await {
        Ok(Ok(Some(batch))) => append_records(world, batch, &mut seen).err(),
        Ok(Err(error)) => Some(error),
        Ok(Ok(None)) | Err(_) => None,
    };
    let has_failed = error.is_some();
    if let Some(process) = process {
        note_poll(world, process, Kind::Ok, seen.clone(), error.map(|error| error.to_string()));
    }
    if has_failed {
        sleep(RETRY_BACKOFF).await;
    }
    seen
}

/// Reads directly from an isolated node, without leader epochs, as a simple client does.
pub(crate) struct Probe {
    address: Address,
    process: Process,
    /// The next offset to read from the node, by key.
    positions: BTreeMap<Key, LogOffset>,
    /// The offset after the newest acknowledged record, by key.
    acknowledged_ends: BTreeMap<Key, LogOffset>,
    /// How many entries of the history [`Self::acknowledged_ends`] reflects.
    ops_seen: usize,
    /// The keys for which a wrong OFFSET_OUT_OF_RANGE has already been reported.
    reported_resets: BTreeSet<Key>,
    /// How many fetches the node served after the majority had moved on.
    pub(crate) served: u64,
}

impl Probe {
    pub(crate) fn new(world: &World, address: Address) -> Self {
        let mut probe = Self {
            address,
            process: world.new_process(),
            positions: BTreeMap::new(),
            acknowledged_ends: BTreeMap::new(),
            ops_seen: 0,
            reported_resets: BTreeSet::new(),
            served: 0,
        };
        world.recorder.with_ops(|ops| probe.update_acknowledged_ends(ops));
        probe.positions = probe
            .acknowledged_ends
            .iter()
            .map(|(key, end)| (*key, (end - 20).max(0)))
            .collect_tree();
        assign(world, probe.process, world.keys());
        probe
    }

    /// Raises `acknowledged_ends` by the acknowledged sends in the history's new entries.
    fn update_acknowledged_ends(&mut self, ops: &[Op]) {
        let acknowledged = ops.iter().skip(self.ops_seen).filter(|op| op.kind == Kind::Ok);
        for (key, _, offset) in acknowledged.flat_map(Op::steps).filter_map(Step::sent) {
            let end = self.acknowledged_ends.entry(key).or_default();
            *end = offset.map_or(*end, |offset| (offset + 1).max(*end));
        }
        self.ops_seen = ops.len();
    }

    /// Runs until it is cancelled.
    pub(crate) async fn run(&mut self, world: &World) {
        loop {
            // Errors are ignored, because the node closes connections to send clients away, and may
            // be restarting.
            let _ = self.round(world).await;
            sleep(PROBE_EVERY).await;
        }
    }

    /// Fetches each key from the node twice: at the probe's position, and at the majority's end.
    async fn round(&mut self, world: &World) -> Result<(), Error> {
        let options = purlin_client_core::connection::ConnectionOptions {
            client_id: "torture-minority".to_owned(),
            connect_timeout_ms: CLIENT_TIMEOUT_MS,
            request_timeout_ms: CLIENT_TIMEOUT_MS,
        };
        let connection = Connection::open(&self.address, &options, &world.security()).await?;
        world.recorder.with_ops(|ops| self.update_acknowledged_ends(ops));
        for (key, end) in self.acknowledged_ends.clone() {
            let position = self.positions.get(&key).copied().unwrap_or_default();
            let data = fetch(world, &connection, key, position).await?;
            if data.error_code.is_ok() {
                self.served += u64::from(data.high_watermark.0 < end);
                self.record(world, key, position, &data);
            }
            // This fetch imitates a consumer that has read up to the majority's end and then comes
            // to this node. It must not be told that its offset is out of range.
            let code = fetch(world, &connection, key, end).await?.error_code;
            if code == ErrorCode::OffsetOutOfRange && self.reported_resets.insert(key) {
                let what = format!(
                    "the isolated node {} returned OFFSET_OUT_OF_RANGE for the committed offset \
                     {end} of key {key}, which resets consumers",
                    self.address
                );
                world.recorder.fault(RESET, what, true);
            }
        }
        Ok(())
    }

    /// Adds a response's non-transactional batches to the history, each as a separate read.
    fn record(&mut self, world: &World, key: Key, position: LogOffset, data: &PartitionData) {
        let records = data.records.clone().unwrap_or_default();
        let mut rest = records.clone();
        for (header, _) in BatchIter::new(&records).map_while(Result::ok) {
            let bytes = rest.split_to(header.total_bytes());
            self.positions.insert(key, header.next_offset().0.max(position));
            if header.is_transactional() {
                continue;
            }
            let Ok(records) = decode_records(&bytes, limits::DECOMPRESSED_BYTES_MAX) else {
                return;
            };
            let rows = records.map_while(Result::ok).map(|record| {
                let offset = header.base_offset.0 + i64::from(record.offset_delta);
                (offset, value_of(record.value.as_deref()))
            });
            // An empty assignment is recorded first, so that the checker does not take skipped
            // transactional batches for a gap.
            assign(world, self.process, Vec::new());
            note_poll(world, self.process, Kind::Invoke, Seen::new(), None);
            note_poll(world, self.process, Kind::Ok, Seen::of([(key, rows.collect())]), None);
        }
    }
}

async fn fetch(
    world: &World,
    connection: &Connection,
    key: Key,
    offset: LogOffset,
) -> Result<PartitionData, Error> {
    let (topic, partition) = world.topic_partition(key);
    let row = reader::fetch_row(partition, LeaderEpoch::NONE, Offset(offset), 1 << 20);
    let request = reader::fetch_request([(&*topic, TopicId::ZERO, row)], 0, 0, 1 << 20);
    let limit = Duration::from_millis(CLIENT_TIMEOUT_MS);
    let response = connection.call_within(&request, limit, reader::FETCH_BY_NAME).await?;
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    data.ok_or_else(|| Error::refused("a fetch", response.error_code, None))
}
