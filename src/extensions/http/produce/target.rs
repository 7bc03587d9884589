//! The steps of one HTTP write: authorise, check, partition, send, and account for every record.
//!
//! - A topic's rules are its settings and leaders, as this node's metadata has them.
//! - The request's records are divided into parts. Each part (a `BatchPlan`) becomes one batch.
//! - An idempotency key comes from the `Idempotency-Key` header. It determines the producer id of
//!   each batch, so that a leader recognizes a client's retry.
//! - A probe is an empty batch under such an id. The leader's response tells whether, and where, an
//!   earlier attempt stored that batch.

use super::exchange::{Failure, StoredPosition, Throttle, TopicClient};
use super::plan::{self, BatchPlan};
use super::write_queues::{Write, WriteQueues};
use super::{Fault, Key, Records, TopicRules, Topics, key};
use crate::{Caller, Error, Memory};
use futures::future::join_all;
use purlin_base::env::usage;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::{Error as ClientError, ProducerRecord};
use purlin_schema::{Exceeded, WorkBudget};
use purlin_security::access::{Operation, Resource};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The time limit for a write. It outlasts a failover, and ends before the usual timeouts of
/// clients and proxies.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The limit on the wait for the caller's quota, and on the probes that detect a reused idempotency
/// key. A write queue also gets this long after the deadline to report a timeout.
const SHORT_WAIT: Duration = Duration::from_secs(1);

/// CPU time for encoding one request.
const COMPUTE_TIME_MAX: Duration = Duration::from_secs(10);

/// The most bytes of JSON that an async worker parses itself.
const INLINE_BYTES_MAX: usize = 128 * 1024;

/// Records without a key go to one partition for this many bytes, or for 32 requests if that comes
/// first, so that they can share batches.
const STICKY_BYTES: usize = 32 * 1024;

/// Counters of the bytes written, indexed by two bytes of the topic's id. A topic's counter selects
/// the partition for its next records without a key.
#[derive(Default)]
struct StickyByteCounters([[AtomicUsize; 32]; 32]);

/// The result of writing one record.
#[derive(Debug, Clone)]
pub(crate) struct Outcome {
    pub(crate) partition: i32,
    pub(crate) result: Result<StoredPosition, Arc<Error>>,
}

impl Outcome {
    /// The failure that decides the response's status: a permanent one, or else one that may have
    /// stored records. Among equals, it is the one with the longest wait.
    pub(crate) fn decisive_error(outcomes: &[Self]) -> Option<&Error> {
        let errors =
            outcomes.iter().filter_map(|outcome| outcome.result.as_ref().err().map(Arc::as_ref));
        errors.min_by_key(|error| {
            (error.is_retriable(), error.code() != "outcome_unknown", Reverse(error.retry_delay()))
        })
    }
}

/// A topic that the caller may write to.
pub(crate) struct Target {
    client: TopicClient,
    caller: Caller,
}

/// The state of one write request, across its attempts.
struct WriteState {
    records: Arc<Records>,
    /// The idempotency key, and the partition count by which the records were divided.
    key: Option<(Key, usize)>,
    /// When the write began. Records without a timestamp get this one.
    now: TimestampMs,
    deadline: Instant,
    /// Whether a leader has refused this attempt because the topic now has more partitions.
    is_partition_count_outdated: AtomicBool,
}

impl WriteState {
    /// Sets `is_partition_count_outdated` if the leader refused because the topic now has more
    /// partitions.
    fn note_if_count_outdated(&self, result: &Result<StoredPosition, Failure>) {
        if result.as_ref().is_err_and(Failure::is_outdated) {
            self.is_partition_count_outdated.store(true, Relaxed);
        }
    }
}

impl Target {
    /// Authorises the caller and looks up the topic. Fails if the caller would have to wait for its
    /// quota for longer than `SHORT_WAIT`.
    pub(crate) async fn open(caller: &Caller, name: &str) -> Result<Self, Error> {
        caller.require(Operation::Write, Resource::topic(name))?;
        let topic = match caller.port().host().topics().rules(name) {
            Some(topic) => topic,
            None => Box::pin(current_rules(caller, name)).await?,
        };
        let session = caller.session().await?;
        let throttle = session.state::<Throttle>();
        if let Some(wait) =
            throttle.until().map(|until| until - Instant::now()).filter(|wait| *wait > SHORT_WAIT)
        {
            let error = Error::busy(format!("{} is over its quota", caller.principal()));
            return Err(error.with_advice("Try again after Retry-After.").retry_after(wait));
        }
        let client = TopicClient { port: Arc::clone(caller.port()), session, throttle, topic };
        Ok(Self { client, caller: caller.clone() })
    }

    /// Waits until the caller's quota allows another write.
    pub(crate) async fn wait_for_quota(caller: &Caller) {
        if let Some(until) =
            caller.session().await.ok().and_then(|session| session.state::<Throttle>().until())
        {
            tokio::time::sleep_until(until).await;
        }
    }

    pub(crate) fn rules(&self) -> &TopicRules {
        &self.client.topic
    }

    /// The memory budget of the HTTP port.
    pub(crate) fn memory(&self) -> &Memory {
        self.client.port.memory()
    }

    fn topics(&self) -> &dyn Topics {
        self.client.port.host().topics()
    }

    /// The name under which CPU work is scheduled fairly, as on the Kafka port: the user, or the
    /// topic for an anonymous caller.
    fn owner(&self) -> &str {
        let principal = self.caller.principal();
        if principal.is_anonymous() { &self.rules().name } else { principal.as_str() }
    }

    /// Runs `work`, which parses `bytes` of JSON, within limits of memory and time. `has_schema`
    /// says that it also encodes with a schema. `work` may run again if it exceeds its first memory
    /// limit.
    pub(crate) async fn compute(
        &self,
        has_schema: bool,
        bytes: usize,
        work: &mut (dyn FnMut(&WorkBudget<'_>) -> Result<(), Error> + Send),
    ) -> Result<(), Error> {
        if !has_schema && bytes <= INLINE_BYTES_MAX {
            return work(&WorkBudget::unlimited());
        }
        let mut result = Ok(());
        let mut run = |bytes_max| {
            let end = usage::thread_time() + COMPUTE_TIME_MAX;
            let is_late = || usage::thread_time() > end;
            let budget = WorkBudget::new(bytes_max, &is_late);
            result = work(&budget).map_err(|error| match budget.exceeded() {
                Some(_) => Error::too_large(error.message()),
                None => error,
            });
            matches!(budget.exceeded(), Some(Exceeded::Memory))
        };
        self.topics().compute(self.owner(), &mut run).await;
        result
    }

    /// Checks one record as [`Self::write`] will, so that a caller can leave out a bad record and
    /// still write the others.
    pub(crate) async fn check(&self, record: &ProducerRecord) -> Result<(), Error> {
        let topic = self.rules();
        let now = self.topics().clock().now();
        plan::check(topic, record, now)?;
        if topic.validates_schemas {
            let batch = plan::single_record_batch(record, now);
            self.topics()
                .validate(self.owner(), &topic.name, &batch)
                .await
                .map_err(|failure| failure.error)?;
        }
        Ok(())
    }

    /// Writes the records, and returns one outcome for each. A `Fault` means that nothing was
    /// written.
    pub(crate) async fn write(
        mut self,
        records: Records,
        mut key: Option<Key>,
    ) -> Result<Vec<Outcome>, Fault> {
        let now = self.topics().clock().now();
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let records = Arc::new(records);
        let is_partition_count_outdated = AtomicBool::new(false);
        let mut write_state =
            WriteState { records, key: None, now, deadline, is_partition_count_outdated };
        if let Err(fault) = self.check_all(&write_state) {
            // The check is repeated with the newest metadata, because the topic may have been
            // altered a moment ago through another node.
            let current = Box::pin(current_rules(&self.caller, &self.client.topic.name)).await;
            self.client.topic = current.map_err(|_| fault)?;
            self.check_all(&write_state)?;
        }
        if let Some(key) = &mut key {
            key.add_record_keys_to_digest(write_state.records.list());
        }
        let mut result = self.attempt(&mut write_state, key).await;
        // If the topic has gained partitions, the write is repeated with the new count. A leader
        // refuses an outdated count only in a write with an idempotency key, and that key keeps the
        // repeat from storing any record twice.
        while write_state.is_partition_count_outdated.swap(false, Relaxed)
            && Box::pin(self.adopt_added_partitions()).await
        {
            let next = Box::pin(self.attempt(&mut write_state, key)).await;
            // A later fault must not replace earlier outcomes, because it would say that nothing
            // was written.
            if next.is_ok() || result.is_err() {
                result = next;
            }
        }
        result
    }

    /// Adopts the topic's current rules if it has more partitions than this write knew, and returns
    /// whether it has.
    async fn adopt_added_partitions(&mut self) -> bool {
        let known = Arc::clone(&self.client.topic);
        let has_grown = |rules: &Arc<TopicRules>| {
            rules.id == known.id && rules.leaders.len() > known.leaders.len()
        };
        let current = match self.topics().rules(&known.name).filter(has_grown) {
            None => current_rules(&self.caller, &known.name).await.ok().filter(has_grown),
            current => current,
        };
        current.map(|current| self.client.topic = current).is_some()
    }

    /// Partitions and sends the records by the topic's rules as they are known.
    async fn attempt(
        &self,
        write_state: &mut WriteState,
        key: Option<Key>,
    ) -> Result<Vec<Outcome>, Fault> {
        let topic = self.rules();
        let (count, keyless_partition) = match key {
            None => (topic.leaders.len(), self.sticky_partition(write_state.records.bytes())),
            Some(key) => {
                let former = key::former_counts(topic, self.topics().clock().earliest());
                let earlier = match former.is_empty() {
                    true => None,
                    false => {
                        Box::pin(self.earlier_partition_count(write_state, key, former)).await?
                    }
                };
                let count = earlier.unwrap_or(topic.leaders.len());
                write_state.key = Some((key, count));
                (count, key.partition(count))
            }
        };
        let parts =
            plan::partition_records(topic, write_state.records.list(), count, keyless_partition);
        if topic.validates_schemas {
            Box::pin(self.validate(write_state, &parts)).await?;
        }
        if let Some(key) = write_state.key {
            self.check_key_in_other_partitions(write_state, key, &parts).await?;
        }
        if let [part] = &*parts {
            let result = self.send(write_state, part, 0).await;
            if differing_record_count(part, &result).is_none() {
                return Ok(outcomes(part.partition, part.indexes.len(), &result).collect());
            }
        }
        Ok(Box::pin(self.send_all(write_state, &parts)).await?)
    }

    fn check_all(&self, write_state: &WriteState) -> Result<(), Fault> {
        write_state.records.list().iter().enumerate().try_for_each(|(index, record)| {
            plan::check(self.rules(), record, write_state.now)
                .map_err(|error| Fault { record: Some(index), error })
        })
    }

    /// Checks the records against the topic's schemas.
    async fn validate(&self, write_state: &WriteState, parts: &[BatchPlan]) -> Result<(), Fault> {
        for part in parts {
            let batch = part.batch(write_state.records.list(), write_state.now, None);
            let result = self.topics().validate(self.owner(), &self.rules().name, &batch).await;
            let index = |ordinal: usize| part.indexes.get(ordinal).copied();
            result.map_err(|fault| Fault { record: fault.record.and_then(index), ..fault })?;
        }
        Ok(())
    }

    /// Chooses the partition for records without a key, among those that have a leader.
    fn sticky_partition(&self, bytes: usize) -> i32 {
        let TopicRules { id, leaders, .. } = self.rules();
        let sticky_progress = self.client.port.state::<StickyByteCounters>();
        let progress = &sticky_progress.0[usize::from(id.0[14] % 32)][usize::from(id.0[15] % 32)];
        let turn = progress.fetch_add(bytes.clamp(STICKY_BYTES / 32, STICKY_BYTES), Relaxed)
            / STICKY_BYTES;
        let mut candidates = (turn..turn + leaders.len()).map(|index| index % leaders.len());
        candidates.find(|index| leaders[*index].is_some()).unwrap_or(0) as i32
    }

    /// Probes each of the topic's former partition `counts`, and returns the one under which an
    /// earlier attempt stored records. After `None`, no attempt can still begin under a former
    /// count, because the probed leaders know the current count and would refuse it.
    async fn earlier_partition_count(
        &self,
        write_state: &WriteState,
        key: Key,
        counts: Vec<usize>,
    ) -> Result<Option<usize>, Error> {
        for count in counts {
            let parts = plan::partition_records(
                self.rules(),
                write_state.records.list(),
                count,
                key.partition(count),
            );
            let responses = self
                .probe(write_state, (key, count), partitions(&parts), write_state.deadline)
                .await;
            if responses.iter().flatten().any(|stored| stored.offset != Offset::NONE) {
                return Ok(Some(count));
            }
            if let Some(failure) = responses.into_iter().find_map(Result::err) {
                return Err(Failure::from(failure.cause).into());
            }
            self.check_key_in_other_partitions(write_state, (key, count), &parts).await?;
        }
        Ok(None)
    }

    /// Fails if a different request has used the idempotency key in partitions that this request
    /// does not write to. It first looks for the key in this node's own replicas. It probes leaders
    /// only if the key is there, and in none of the request's own partitions. A new key or a true
    /// retry therefore costs no probe.
    async fn check_key_in_other_partitions(
        &self,
        write_state: &WriteState,
        (key, count): (Key, usize),
        parts: &[BatchPlan],
    ) -> Result<(), Error> {
        let mut known = self.topics().partitions_with_key(key.stamp(count, 0).id);
        known.retain(|partition| (*partition as usize) < self.rules().leaders.len());
        // If one of the request's own partitions has the key, the write to it will detect any
        // reuse.
        if known.is_empty() || parts.iter().any(|part| known.binary_search(&part.partition).is_ok())
        {
            return Ok(());
        }
        // The probe gets half of the time. The rest is for the write, which does not need these
        // leaders.
        let deadline = write_state.deadline - WRITE_TIMEOUT / 2;
        reject_key_reuse(&Box::pin(self.probe(write_state, (key, count), known, deadline)).await)
    }

    /// Asks each partition about the key, with a batch that has no records.
    async fn probe(
        &self,
        write_state: &WriteState,
        (key, count): (Key, usize),
        partitions: Vec<i32>,
        deadline: Instant,
    ) -> Vec<Result<StoredPosition, Failure>> {
        let empty = plan::builder(0, Some(key.stamp(count, 0))).build();
        let mut probes = Vec::new();
        for partition in partitions {
            probes.push(self.client.send(partition, empty.clone(), deadline));
        }
        let responses = join_all(probes).await;
        responses.iter().for_each(|response| write_state.note_if_count_outdated(response));
        responses
    }

    /// Sends the parts of all partitions concurrently, and returns the outcomes in the order of the
    /// request's records.
    async fn send_all(
        &self,
        write_state: &WriteState,
        parts: &[BatchPlan],
    ) -> Result<Vec<Outcome>, Error> {
        let mut responses = Vec::new();
        if let Some(key) = write_state.key {
            // All partitions are probed first. If a different request has used the key, the
            // partitions that have not seen the key would otherwise store their records.
            responses =
                self.probe(write_state, key, partitions(parts), Instant::now() + SHORT_WAIT).await;
            reject_key_reuse(&responses)?;
        }
        let mut sends = Vec::new();
        let mut responses = responses.into_iter();
        for partition_parts in plan::by_partition(parts) {
            sends.push(self.send_in_order(
                write_state,
                partition_parts,
                responses.next().and_then(Result::ok),
            ));
        }
        let mut record_outcomes = vec![None; write_state.records.list().len()];
        for (partition_parts, outcomes) in plan::by_partition(parts).zip(join_all(sends).await) {
            for (index, outcome) in
                partition_parts.iter().flat_map(|part| &part.indexes).zip(outcomes)
            {
                record_outcomes[*index] = Some(outcome);
            }
        }
        Ok(record_outcomes.into_iter().flatten().collect())
    }

    /// Sends one partition's parts in order, and returns an outcome for each record. It skips the
    /// batches that an earlier attempt stored, because sending them again could use up the caller's
    /// quota on every retry. `probed` is the result of probing the first batch.
    async fn send_in_order(
        &self,
        write_state: &WriteState,
        parts: &[BatchPlan],
        mut probed: Option<StoredPosition>,
    ) -> Vec<Outcome> {
        let partition = parts[0].partition;
        let mut parts = VecDeque::from(parts.to_vec());
        let mut record_outcomes = Vec::new();
        let mut key = write_state.key;
        for number in 0.. {
            let Some(part) = parts.pop_front() else { break };
            if let Some((key, count)) = key.filter(|_| probed.is_none()) {
                let empty = plan::builder(0, Some(key.stamp(count, number))).build();
                // The probe ends early to leave time for sending the part, because the caller
                // should see the part's error and not the probe's.
                let deadline = write_state.deadline - SHORT_WAIT;
                probed = self.client.send(partition, empty, deadline).await.ok();
            }
            let result = match probed.take().filter(|stored| stored.offset != Offset::NONE) {
                Some(stored) => Ok(stored),
                None => {
                    key = None;
                    self.send(write_state, &part, number).await
                }
            };
            let mut count = part.indexes.len();
            if let Some(stored) = differing_record_count(&part, &result) {
                let later = parts.iter().flat_map(|part| &part.indexes);
                let indexes: Vec<usize> = part.indexes.iter().chain(later).copied().collect();
                count = stored.min(indexes.len());
                let rest = indexes[count..].iter().map(|index| (partition, *index));
                parts = plan::pack(self.rules(), write_state.records.list(), rest).into();
            }
            record_outcomes.extend(outcomes(partition, count, &result));
            if result.is_err() {
                let skipped = Error::unavailable("an earlier record of this partition failed");
                let count = parts.drain(..).map(|part| part.indexes.len()).sum();
                record_outcomes.extend(outcomes(partition, count, &Err(Arc::new(skipped))));
            }
        }
        record_outcomes
    }

    /// Sends the `number`th part of its partition.
    async fn send(
        &self,
        write_state: &WriteState,
        part: &BatchPlan,
        number: usize,
    ) -> Result<StoredPosition, Arc<Error>> {
        let WriteState { now, deadline, .. } = *write_state;
        let stamp = write_state.key.map(|(key, count)| key.stamp(count, number));
        let records = Arc::clone(&write_state.records);
        let (done, result) = oneshot::channel();
        let write = Write { records, part: part.clone(), stamp, now, deadline, done };
        self.client.session.state::<WriteQueues>().push(&self.client, write);
        // The wait has its own timeout, because the write may share a batch with a later request,
        // and is then retried until that request's deadline.
        let result = timeout_at(deadline + SHORT_WAIT, result).await.ok().and_then(Result::ok);
        let result = result.unwrap_or_else(|| {
            let cause = self.client.refusal(part.partition, ErrorCode::RequestTimedOut, None);
            Err(Failure { may_be_stored: true, ..cause.into() })
        });
        write_state.note_if_count_outdated(&result);
        result.map_err(|failure| {
            let wait = self.client.throttle.until().map(|until| until - Instant::now());
            Arc::new(Error::from(failure).retry_after(wait.unwrap_or_default()))
        })
    }
}

fn partitions(parts: &[BatchPlan]) -> Vec<i32> {
    plan::by_partition(parts).map(|partition_parts| partition_parts[0].partition).collect()
}

/// Fails if a probed partition has the key from another request.
fn reject_key_reuse(responses: &[Result<StoredPosition, Failure>]) -> Result<(), Error> {
    let mut failures = responses.iter().filter_map(|result| result.as_ref().err());
    let reuse =
        failures.find(|failure| failure.cause.code() == Some(ErrorCode::InvalidProducerEpoch));
    reuse.map_or(Ok(()), |reuse| Err(reuse.clone().into()))
}

/// The record count of the batch that an earlier attempt stored, if it differs from that of `part`.
fn differing_record_count(
    part: &BatchPlan,
    result: &Result<StoredPosition, Arc<Error>>,
) -> Option<usize> {
    result.as_ref().ok()?.earlier_record_count.filter(|count| *count != part.indexes.len())
}

/// The outcome of each record of one batch.
fn outcomes(
    partition: i32,
    count: usize,
    result: &Result<StoredPosition, Arc<Error>>,
) -> impl Iterator<Item = Outcome> {
    (0..count).map(move |ordinal| Outcome {
        partition,
        result: result.clone().map(|first| first.plus(ordinal)),
    })
}

/// The topic's rules, once this node's metadata is as new as the quorum's.
async fn current_rules(caller: &Caller, name: &str) -> Result<Arc<TopicRules>, Error> {
    let host = caller.port().host();
    host.catch_up().await?;
    host.topics().rules(name).ok_or_else(|| {
        Error::from(ClientError::UnknownTopic { topic: name.to_owned(), known: Vec::new() })
            .with_advice("Check the name, or create the topic with purlin topic create.")
    })
}
