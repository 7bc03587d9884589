//! The task that sends a producer's batches. It groups them by leader, keeps a few requests in
//! flight to each broker, and handles the responses.

use super::accumulator::{Accumulator, Identity, PartitionQueue, State};
use super::batch::Batch;
use super::transaction::{Partitions, TransactionVersion};
use crate::cluster::{Cluster, Purpose, TopicInfo};
use crate::connection::Connection;
use crate::writer::{self, Acks, VERSION_BY_NAME_MAX};
use crate::{Error, limits};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::{ProduceRequest, ProduceResponse};
use purlin_base::types::{NodeId, TopicId};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct Sender {
    pub(super) cluster: Arc<Cluster>,
    /// The queues of batches, which the producer fills and this task drains.
    pub(super) accumulator: Arc<Accumulator>,
    /// The requests and connection attempts that are under way.
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    open_requests: HashMap<NodeId, usize>,
    connecting: HashSet<NodeId>,
    /// When each broker may be used again, after throttling or a failed connection.
    backoff_until: HashMap<NodeId, Instant>,
    /// Whether a request for metadata is in flight.
    refreshing: bool,
    /// Whether metadata should be requested again, at `refresh_not_before` or later.
    pub(super) refresh_wanted: bool,
    refresh_not_before: Instant,
    awaits_producer_id: bool,
    /// Whether partitions are being added to the transaction.
    is_adding_partitions: bool,
    /// The most recent error, which is reported for batches that time out.
    pub(super) last_error: Option<String>,
}

/// A batch in flight.
#[derive(Debug)]
pub(super) struct InFlightBatch {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) batch: Batch,
}

enum Event {
    Responded {
        node: NodeId,
        sent: Vec<InFlightBatch>,
        response: Result<ProduceResponse, Error>,
    },
    Connected {
        node: NodeId,
        result: Result<(), Error>,
    },
    Refreshed(Result<(), Error>),
    ProducerIdReceived(Result<Identity, Error>),
    /// The result of adding partitions to the transaction.
    PartitionsAdded(Result<Partitions, Error>),
}

/// The work that one pass over the queues has found.
#[derive(Default)]
struct SendPlan {
    requests: BTreeMap<NodeId, Request>,
    /// The brokers to which a connection has to be opened first.
    nodes_to_connect: HashSet<NodeId>,
    /// Whether a partition with a batch to send has no known leader.
    has_leaderless_partition: bool,
    /// Whether a batch is waiting for a new producer id.
    needs_producer_id: bool,
    /// Partitions that have to join the transaction before they are written to.
    partitions_to_add: Partitions,
    /// The earliest time at which another pass is needed.
    wake: Option<Instant>,
}

/// The batches that are planned for one produce request, and their total size.
#[derive(Default)]
struct Request {
    sent: Vec<InFlightBatch>,
    bytes: usize,
}

impl SendPlan {
    fn wake_at(&mut self, moment: Instant) {
        self.wake = Some(self.wake.map_or(moment, |wake| wake.min(moment)));
    }
}

impl Sender {
    pub(super) fn new(cluster: Arc<Cluster>, accumulator: Arc<Accumulator>) -> Self {
        Self {
            cluster,
            accumulator,
            events: FuturesUnordered::new(),
            open_requests: HashMap::new(),
            connecting: HashSet::new(),
            backoff_until: HashMap::new(),
            refreshing: false,
            refresh_wanted: false,
            refresh_not_before: Instant::now(),
            awaits_producer_id: false,
            is_adding_partitions: false,
            last_error: None,
        }
    }

    /// Gets the first producer id, so that the producer fails at its start if the cluster grants
    /// none.
    pub(super) async fn acquire_producer_id(&mut self) -> Result<(), Error> {
        if self.accumulator.options.idempotence {
            let identity = init_producer_id(self.cluster.clone()).await?;
            self.accumulator.lock().identity = Some(identity);
        }
        Ok(())
    }

    /// Runs until the producer is closed and nothing is left.
    pub(super) async fn run(mut self) {
        loop {
            let now = Instant::now();
            let plan = self.plan(now);
            let wake = plan.wake;
            let sent_some = !plan.requests.is_empty();
            self.execute(plan, now);
            if sent_some {
                continue;
            }
            if self.accumulator.is_empty() && self.accumulator.lock().closed {
                return;
            }
            let wake = wake.unwrap_or_else(|| now + Duration::from_secs(1));
            tokio::select! {
                Some(event) = self.events.next(), if !self.events.is_empty() => self.handle(event),
                () = self.accumulator.work.notified() => {}
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    fn plan(&mut self, now: Instant) -> SendPlan {
        let accumulator = self.accumulator.clone();
        let mut guard = accumulator.lock();
        let mut plan = SendPlan::default();
        let topics: Vec<_> =
            guard.topics.keys().map(|name| (name.clone(), self.cluster.topic(name))).collect();
        let mut fronts = Vec::new();
        for (topic, queues) in topics.iter().zip(guard.topics.values()) {
            for (partition, queue) in queues.partitions.iter().enumerate() {
                fronts.extend(queue.waiting.front().map(|front| (front.order(), topic, partition)));
            }
        }
        // The oldest batches go first. A request's size is limited, so in any fixed order of
        // partitions the last would starve.
        fronts.sort_unstable_by_key(|(order, ..)| *order);
        for (_, (name, info), partition) in fronts {
            if !self.transaction_admits(&mut guard, &mut plan, name, partition) {
                continue;
            }
            self.expire(&mut guard, name, partition, now);
            self.plan_partition(&mut guard, &mut plan, name, partition, info.as_deref(), now);
        }
        plan
    }

    /// Whether the open transaction, if any, allows this partition's batches to be sent. If the
    /// transaction has failed, this fails the batches. If it lacks the partition, this plans to add
    /// it.
    fn transaction_admits(
        &self,
        state: &mut State,
        plan: &mut SendPlan,
        topic: &Arc<str>,
        partition: usize,
    ) -> bool {
        // Only a transactional producer has a session.
        let Some(session) = &self.accumulator.session else { return true };
        if let Some(error) = state.transaction.failure.clone() {
            // The batches are failed only once no AddPartitionsToTxn is in flight. The abort waits
            // for these batches, so it cannot overtake that request.
            if !self.is_adding_partitions
                && let Some(queue) = partition_queue(state, topic, partition)
            {
                for batch in std::mem::take(&mut queue.waiting) {
                    self.accumulator.resolve(state, batch, Err(error.clone()));
                }
            }
            return false;
        }
        let number = partition as i32;
        let is_registered = session.version != TransactionVersion::V1
            || state.transaction.registered.get(topic).is_some_and(|all| all.contains(&number));
        if !is_registered {
            plan.partitions_to_add.entry(topic.clone()).or_default().insert(number);
        }
        is_registered
    }

    /// Fails the batches that have waited longer than the delivery timeout.
    fn expire(&self, state: &mut State, topic: &Arc<str>, partition: usize, now: Instant) {
        let limit_ms = self.accumulator.options.delivery_timeout_ms;
        loop {
            let Some(queue) = partition_queue(state, topic, partition) else { return };
            let is_expired = |batch: &Batch| batch.created + Duration::from_millis(limit_ms) <= now;
            if !queue.waiting.front().is_some_and(is_expired) {
                return;
            }
            let Some(batch) = queue.waiting.pop_front() else { return };
            let last = batch.last_error.clone().or_else(|| self.last_error.clone());
            let error = Error::DeliveryTimeout {
                topic: topic.to_string(),
                partition: partition as i32,
                waited_ms: limit_ms,
                last: last.unwrap_or_else(|| "it was never sent".to_owned()),
            };
            self.accumulator.resolve(state, batch, Err(error));
        }
    }

    fn plan_partition(
        &self,
        state: &mut State,
        plan: &mut SendPlan,
        topic: &Arc<str>,
        partition: usize,
        info: Option<&TopicInfo>,
        now: Instant,
    ) {
        let options = &self.accumulator.options;
        let shared_identity = state.identity;
        let skip_linger = self.accumulator.is_skipping_linger(state);
        let Some(queue) = partition_queue(state, topic, partition) else { return };
        let Some(front) = queue.waiting.front() else { return };
        if self.must_wait(queue, front, skip_linger, plan, now) {
            return;
        }
        let leader = info.and_then(|info| info.partitions.get(partition)?.leader);
        let Some(node) = leader else {
            plan.has_leaderless_partition = true;
            if !self.refreshing {
                // The loop wakes when the next metadata refresh is allowed. Otherwise it might
                // sleep until the batch expires.
                plan.wake_at(self.refresh_not_before);
            }
            return;
        };
        if !self.has_capacity(node, front, plan, now) {
            return;
        }
        let is_retry = front.attempts > 0;
        // A batch's stamp is its producer id, epoch and first sequence.
        if options.idempotence && front.stamp.is_none() {
            // A partition normally keeps the producer id that it has used so far. In a transaction,
            // every partition uses the transaction's id and epoch instead.
            let partition_identity = queue.identity.filter(|_| self.accumulator.session.is_none());
            let Some(identity) = partition_identity.or(shared_identity) else {
                plan.needs_producer_id = true;
                return;
            };
            let count = front.count();
            let stamp = queue.stamp(identity, count);
            if let Some(front) = queue.waiting.front_mut() {
                front.stamp = Some(stamp);
            }
        }
        let Some(mut batch) = queue.waiting.pop_front() else { return };
        batch.close();
        queue.in_flight.insert(batch.order());
        queue.is_retry_in_flight = is_retry;
        // The plan gets a request for the broker only once there is a batch for it. `run` plans
        // again without waiting whenever the plan has a request, so an empty one would make it
        // spin.
        let request = plan.requests.entry(node).or_default();
        request.bytes += batch.bytes();
        request.sent.push(InFlightBatch {
            topic: topic.clone(),
            partition: partition as i32,
            batch,
        });
    }

    /// Whether the partition's first batch has to wait, for a timer or for the batches in flight.
    fn must_wait(
        &self,
        queue: &PartitionQueue,
        front: &Batch,
        skip_linger: bool,
        plan: &mut SendPlan,
        now: Instant,
    ) -> bool {
        let options = &self.accumulator.options;
        plan.wake_at(front.created + Duration::from_millis(options.delivery_timeout_ms));
        if let Some(moment) = queue.paused_until.filter(|moment| *moment > now) {
            plan.wake_at(moment);
            return true;
        }
        let is_retry = front.attempts > 0;
        if queue.is_retry_in_flight || (is_retry && !queue.in_flight.is_empty()) {
            return true;
        }
        let in_flight_limit = match options.idempotence {
            // One batch is sent at a time until the broker has stored one under this producer id. A
            // broker accepts any first sequence from an unknown id, so batches could be reordered.
            true if queue.last_stored_identity != queue.identity => 1,
            true => options.in_flight_max.min(limits::CLIENT_PARTITION_IN_FLIGHT_MAX),
            false => options.in_flight_max,
        };
        if queue.in_flight.len() >= in_flight_limit {
            return true;
        }
        let due = front.created + Duration::from_millis(options.linger_ms);
        let lingers = !skip_linger && front.is_open() && !is_retry && due > now;
        if lingers {
            plan.wake_at(due);
        }
        lingers
    }

    /// Sends nothing to the broker before `until`. A later deadline that is already set remains.
    pub(super) fn back_off(&mut self, node: NodeId, until: Instant) {
        let deadline = self.backoff_until.entry(node).or_insert(until);
        *deadline = until.max(*deadline);
    }

    /// Whether the broker can be sent the batch now.
    fn has_capacity(&self, node: NodeId, front: &Batch, plan: &mut SendPlan, now: Instant) -> bool {
        let options = &self.accumulator.options;
        if let Some(moment) = self.backoff_until.get(&node).filter(|moment| **moment > now) {
            plan.wake_at(*moment);
            return false;
        }
        if self.cluster.existing_connection(node, Purpose::Produce).is_none() {
            plan.nodes_to_connect.insert(node);
            return false;
        }
        // With `acks=0` there are no responses to pair with requests, so one is sent at a time.
        let requests_max = if options.acks == Acks::None { 1 } else { options.in_flight_max };
        if self.open_requests.get(&node).copied().unwrap_or(0) >= requests_max {
            return false;
        }
        let planned = plan.requests.get(&node).map_or(0, |request| request.bytes);
        planned == 0 || planned + front.bytes() <= limits::CLIENT_REQUEST_BYTES_MAX
    }

    fn execute(&mut self, plan: SendPlan, now: Instant) {
        for (node, request) in plan.requests {
            self.dispatch(node, request.sent);
        }
        for node in plan.nodes_to_connect {
            if self.connecting.insert(node) {
                let cluster = self.cluster.clone();
                self.events.push(Box::pin(async move {
                    let result = cluster.connection(node, Purpose::Produce).await.map(drop);
                    Event::Connected { node, result }
                }));
            }
        }
        let wanted =
            self.refresh_wanted || plan.has_leaderless_partition || self.cluster.is_stale();
        if wanted && !self.refreshing && self.refresh_not_before <= now {
            self.refreshing = true;
            self.refresh_wanted = false;
            let backoff = Duration::from_millis(self.cluster.options().retry_backoff_ms);
            self.refresh_not_before = now + backoff;
            self.events.push(Box::pin(refresh(self.cluster.clone(), self.accumulator.clone())));
        }
        if plan.needs_producer_id && !self.awaits_producer_id {
            self.awaits_producer_id = true;
            let cluster = self.cluster.clone();
            self.events.push(Box::pin(async move {
                Event::ProducerIdReceived(init_producer_id(cluster).await)
            }));
        }
        if !plan.partitions_to_add.is_empty() && !self.is_adding_partitions {
            self.start_adding_partitions(plan.partitions_to_add);
        }
    }

    /// Starts to add the partitions to the open transaction.
    fn start_adding_partitions(&mut self, partitions: Partitions) {
        let identity = self.accumulator.lock().identity;
        let Some((session, identity)) = self.accumulator.session.clone().zip(identity) else {
            return;
        };
        self.is_adding_partitions = true;
        self.events.push(Box::pin(async move {
            let result = session.register(identity, &partitions).await;
            Event::PartitionsAdded(result.map(|()| partitions))
        }));
    }

    fn dispatch(&mut self, node: NodeId, mut sent: Vec<InFlightBatch>) {
        *self.open_requests.entry(node).or_default() += 1;
        for sent in &mut sent {
            if sent.batch.attempts > 0 {
                self.accumulator.lock().totals.retries += 1;
            }
            sent.batch.attempts += 1;
        }
        let request = self.build_request(&mut sent);
        let Some(connection) = self.cluster.existing_connection(node, Purpose::Produce) else {
            let error = Error::Closed;
            let event = Event::Responded { node, sent, response: Err(error) };
            self.events.push(Box::pin(async move { event }));
            return;
        };
        let options = &self.accumulator.options;
        if options.acks == Acks::None {
            self.events.push(Box::pin(send_only(connection, request, node, sent)));
            return;
        }
        // The broker applies the timeout itself. A second beyond it, the connection counts as lost.
        let timeout = Duration::from_millis(options.request_timeout_ms + 1_000);
        let version_max = writer::version_max(&request);
        let session = self.accumulator.session.as_ref();
        let version_max =
            session.map_or(version_max, |session| session.produce_version_max().min(version_max));
        // The request is queued here and not in the future, so that requests keep their order.
        let queued = connection.begin(&request, timeout, version_max);
        let cluster = self.cluster.clone();
        self.events.push(Box::pin(async move {
            let response = match queued {
                Ok(pending) => {
                    let topics = || sent.iter().map(|batch| &*batch.topic).collect();
                    cluster.unless_gone(&connection, topics, pending.wait()).await
                }
                Err(error) => Err(error),
            };
            Event::Responded { node, sent, response }
        }));
    }

    /// Packs the batches into a request.
    fn build_request(&self, sent: &mut [InFlightBatch]) -> ProduceRequest {
        let mut topics = Vec::new();
        let mut packing = Duration::ZERO;
        // A request names each topic once.
        sent.sort_by(|first, other| first.topic.cmp(&other.topic));
        for of_topic in sent.chunk_by_mut(|first, other| first.topic == other.topic) {
            let name = Arc::clone(&of_topic[0].topic);
            let topic_id = self.cluster.topic(&name).map_or(TopicId::ZERO, |info| info.id);
            let batches = of_topic.iter_mut().map(|sent| {
                let begun = Instant::now();
                let records = sent.batch.pack();
                packing += begun.elapsed();
                (sent.partition, records)
            });
            topics.push(writer::topic(&name, topic_id, batches));
        }
        let packing_ns = u64::try_from(packing.as_nanos()).unwrap_or(u64::MAX);
        self.accumulator.lock().totals.packing_ns += packing_ns;
        let options = &self.accumulator.options;
        let timeout_ms = i32::try_from(options.request_timeout_ms).unwrap_or(i32::MAX);
        ProduceRequest {
            transactional_id: self.accumulator.session.as_ref().map(|session| session.id()),
            ..writer::request(options.acks, timeout_ms, topics)
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Responded { node, sent, response } => {
                if let Some(open) = self.open_requests.get_mut(&node) {
                    *open = open.saturating_sub(1);
                }
                self.on_response(node, sent, response);
            }
            Event::Connected { node, result } => {
                self.connecting.remove(&node);
                if let Err(error) = result {
                    self.last_error = Some(error.to_string());
                    let wait = Duration::from_millis(self.cluster.options().retry_backoff_ms);
                    self.back_off(node, Instant::now() + wait);
                    self.refresh_wanted = true;
                }
            }
            Event::Refreshed(result) => {
                self.refreshing = false;
                if let Err(error) = result {
                    self.last_error = Some(error.to_string());
                    self.refresh_wanted = true;
                }
            }
            Event::ProducerIdReceived(result) => {
                self.awaits_producer_id = false;
                match result {
                    Ok(identity) => self.accumulator.lock().identity = Some(identity),
                    Err(error) => self.last_error = Some(error.to_string()),
                }
            }
            Event::PartitionsAdded(result) => {
                self.is_adding_partitions = false;
                match result {
                    Ok(partitions) => {
                        let registered = &mut self.accumulator.lock().transaction.registered;
                        for (topic, numbers) in partitions {
                            registered.entry(topic).or_default().extend(numbers);
                        }
                    }
                    Err(error) => self.accumulator.fail_transaction(error),
                }
            }
        }
    }
}

pub(super) fn partition_queue<'a>(
    state: &'a mut State,
    topic: &str,
    partition: usize,
) -> Option<&'a mut PartitionQueue> {
    state.topics.get_mut(topic)?.partitions.get_mut(partition)
}

async fn send_only(
    connection: Connection,
    request: ProduceRequest,
    node: NodeId,
    sent: Vec<InFlightBatch>,
) -> Event {
    let response = connection.send_only(&request, VERSION_BY_NAME_MAX).await;
    // With `acks=0`, a request that was written counts as stored.
    Event::Responded { node, sent, response: response.map(|()| ProduceResponse::default()) }
}

async fn refresh(cluster: Arc<Cluster>, accumulator: Arc<Accumulator>) -> Event {
    let names: Vec<Arc<str>> = accumulator.lock().topics.keys().cloned().collect();
    let requested: Vec<&str> = names.iter().map(|name| &**name).collect();
    let result = cluster.refresh(Some(&requested)).await;
    for name in names {
        if let Some(info) = cluster.topic(&name) {
            accumulator.update_topic(&info);
        }
    }
    Event::Refreshed(result)
}

async fn init_producer_id(cluster: Arc<Cluster>) -> Result<Identity, Error> {
    let request = writer::producer_id_request();
    let mut retry = cluster.retry();
    loop {
        let error = match cluster.ask_any(&request).await {
            Ok(response) if response.error_code == ErrorCode::None => {
                return Ok(Identity { id: response.producer_id, epoch: response.producer_epoch });
            }
            Ok(response) => {
                Error::refused("a producer id was asked for", response.error_code, None)
            }
            // A disconnect is reported as an unavailable coordinator, and retried. A node closes
            // the connection while it has no quorum, which may last only as long as a slow
            // election.
            Err(Error::Disconnected { .. }) => Error::refused(
                "a producer id was asked for",
                ErrorCode::CoordinatorNotAvailable,
                Some("the brokers close the connection; run `purlin cluster health`"),
            ),
            Err(error) => return Err(error),
        };
        retry.after(error).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::ProducerOptions;
    use tokio::sync::Semaphore;

    #[test]
    fn back_off_keeps_the_later_deadline_of_each_node() {
        let memory = Arc::new(Semaphore::new(0));
        let accumulator = Accumulator::new(ProducerOptions::default(), memory, None);
        let mut sender = Sender::new(Cluster::unconnected(), Arc::new(accumulator));
        let earlier = Instant::now();
        let later = earlier + Duration::from_secs(1);

        sender.back_off(NodeId(1), later);
        sender.back_off(NodeId(1), earlier);
        assert_eq!(sender.backoff_until[&NodeId(1)], later);

        sender.back_off(NodeId(2), earlier);
        assert_eq!(sender.backoff_until[&NodeId(2)], earlier);
        sender.back_off(NodeId(2), later);
        assert_eq!(sender.backoff_until[&NodeId(2)], later);
    }
}
