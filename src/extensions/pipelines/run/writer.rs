//! Writes a pipeline's records and dead letters to topics, in transactions. A record with a `fault`
//! is *bad*. It goes to the dead-letter topic, or else stops the pipeline.
//!
//! An `Attempt` is one run of the pipeline, from a start of its source and sink to the next outage.
//! A *truncation* is a change event that says that a database table was emptied.

use super::attempt::{Attempt, stop_at};
use super::delays;
use super::task::best_effort;
use crate::error::{Error, shorten};
use crate::events::{is_raw_truncation_copy, is_truncation_copy};
use crate::jq::Program;
use crate::limits::connect as limits;
use crate::names::{TABLE_PLACEHOLDER, topic_part};
use crate::origin::Origin;
use crate::pipeline::TopicSink;
use crate::record::Record;
use crate::report::Counts;
use crate::retention::{Sources, TopicRetention};
use crate::topics::{self, Topic};
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{self, BatchHeader, Header};
use purlin_base::types::delays::DELIVER_AT;
use purlin_base::types::{ProducerEpoch, ProducerId};
use purlin_client_core::partitioner::Partitioner;
use purlin_client_core::{
    Cluster, GroupOffsets, ProducerOptions, ProducerRecord, TransactionOptions,
    TransactionalProducer,
};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a writer uses its cached partition counts.
const PARTITION_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// A producer as its coordinator knows it.
pub(crate) type Identity = (ProducerId, ProducerEpoch);

/// Starts a producer, which fences earlier ones with the same transactional id. If `previous` is
/// given, only that producer may be fenced: the call fails with [`Error::Fenced`] if another one
/// has taken the id since.
pub(crate) async fn producer(
    cluster: &Arc<Cluster>,
    transactional_id: String,
    record_bytes_max: usize,
    previous: Option<Identity>,
) -> Result<TransactionalProducer, Error> {
    let mut options = TransactionOptions::new(transactional_id);
    options.timeout_ms = limits::TRANSACTION_MS;
    options.producer = ProducerOptions {
        batch_bytes: limits::BATCH_BYTES,
        buffer_bytes: limits::PRODUCER_BYTES + record_bytes_max,
        request_timeout_ms: limits::CLIENT_RETRY_MS,
        delivery_timeout_ms: limits::CLIENT_RETRY_MS,
        ..ProducerOptions::default()
    };
    let producer = TransactionalProducer::init_after(cluster.clone(), options, previous).await;
    producer.map_err(|error| match error.code() {
        Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => Error::Fenced,
        _ => Error::from(error),
    })
}

/// Rejects a topic that would not keep every dead letter.
pub(crate) fn check_dead_letter_topic(topic: &Topic) -> Result<(), Error> {
    if topic.is_compacted {
        let name = &topic.name;
        let cause = format!("the dead-letter topic {name} is compacted; choose one that is not");
        return Err(Error::Fatal(cause));
    }
    Ok(())
}

/// The dead-letter topic, created if it does not exist. `None` if the pipeline has none.
pub(super) async fn open_dead_letters(attempt: &Attempt<'_>) -> Result<Option<Topic>, Error> {
    let Some(name) = &attempt.runner.pipeline.dead_letter else { return Ok(None) };
    let topic = match topics::find(attempt.cluster, name).await? {
        Some(topic) => topic,
        None => {
            let new = load_sources(attempt).await?.dead_letter_topic(name);
            topics::open(attempt.cluster, &new).await?
        }
    };
    check_dead_letter_topic(&topic)?;
    Ok(Some(topic))
}

/// Loads the source topics. It needs all of them to exist, because a topic that is created takes
/// their retention.
async fn load_sources(attempt: &Attempt<'_>) -> Result<Sources, Error> {
    let pipeline = &attempt.runner.pipeline;
    for name in pipeline.route.topics() {
        attempt.require_topic(name).await?;
    }
    Sources::load(attempt.cluster, pipeline).await
}

/// Returns the partitions to which the record is broadcast, or `None` for an ordinary record. An
/// event about all keys, such as a truncation, is broadcast so that it precedes the later events of
/// every key. `count` is the number of partitions of the target topic.
fn broadcast_partitions(
    attempt: &Attempt<'_>,
    record: &Record,
    count: usize,
) -> Option<Range<i32>> {
    let all = 0..count as i32;
    let transform = attempt.runner.pipeline.transform.as_ref();
    // `is_raw_truncation_copy` recognises an encoded truncation by its key alone. That is unsafe if
    // a transform sets the value, because it may have turned the truncation into an ordinary row
    // and kept the key.
    let is_truncation = match transform.is_some_and(Program::sets_value) {
        true => is_truncation_copy,
        false => is_raw_truncation_copy,
    };
    let Some((topic, index)) = record.origin.partition().filter(|_| is_truncation(record)) else {
        return record.broadcast.then_some(all);
    };
    // The source topic has the truncation once in each partition. If the target has as many
    // partitions and no transform sets the key, every key stays in the partition with the same
    // number, so each of those truncations goes only there.
    let sets_key = transform.is_some_and(Program::sets_key);
    let is_alike =
        attempt.cluster.topic(topic).is_some_and(|metadata| metadata.partitions.len() == count);
    Some(if is_alike && !sets_key { index..index + 1 } else { all })
}

/// A transactional producer that begins a transaction when it is needed.
pub(super) struct Writer {
    producer: TransactionalProducer,
    /// Whether a transaction is open.
    is_open: bool,
    /// The pipeline's name.
    pipeline: Bytes,
    /// The dead-letter topic, if the pipeline has one.
    dead_letters: Option<Topic>,
    record_bytes_max: usize,
    /// What the open transaction has read and written.
    counts: Counts,
}

impl Writer {
    pub(super) async fn open(attempt: &Attempt<'_>, id: String) -> Result<Self, Error> {
        Self::open_after(attempt, id, None).await
    }

    /// Opens a writer that may fence only the producer `previous`, if one is given. See
    /// [`producer`].
    pub(super) async fn open_after(
        attempt: &Attempt<'_>,
        id: String,
        previous: Option<Identity>,
    ) -> Result<Self, Error> {
        let pipeline = &attempt.runner.pipeline;
        let dead_letters = open_dead_letters(attempt).await?;
        Ok(Self {
            producer: producer(attempt.cluster, id, pipeline.record_bytes_max, previous).await?,
            is_open: false,
            pipeline: Bytes::from(pipeline.name.clone()),
            dead_letters,
            record_bytes_max: pipeline.record_bytes_max,
            counts: Counts::default(),
        })
    }

    /// Transforms and sends all of `input`. At a bad record that stops the pipeline, it returns
    /// that error, and leaves the unsent records in `input`. The transaction may still commit.
    pub(super) async fn deliver(
        &mut self,
        attempt: &mut Attempt<'_>,
        targets: &mut Targets<'_>,
        input: &mut VecDeque<Record>,
    ) -> Result<Option<Error>, Error> {
        let mut stop = None;
        self.counts.read += input.len() as u64;
        while !input.is_empty() && stop.is_none() {
            let mut output = attempt.steps.process(input).await?;
            targets.admit(attempt.cluster, &mut output).await?;
            if let Some((index, error)) = targets.first_expired(&output) {
                stop_at(index, &mut output, input);
                stop = Some(error);
            }
            stop = attempt.runner.stop_at_fault(&mut output, input).or(stop);
            // This counts how many records in a row have become dead letters, and warns if they are
            // many.
            attempt.runner.count_runs(&output);
            for record in output {
                if record.fault.is_some() {
                    self.send_dead_letter(record).await?;
                    continue;
                }
                self.counts.written += 1;
                self.counts.written_bytes += record.bytes() as u64;
                let topic = targets.topic_of(&record).expect("invariant: the record was admitted");
                let name = topic.name.clone();
                let count = topic.partitions;
                if let Some(partitions) = broadcast_partitions(attempt, &record, count) {
                    for partition in partitions {
                        self.send(outgoing(name.clone(), partition, record.clone())).await?;
                    }
                } else {
                    self.send(outgoing(name, self.partition(&record, count), record)).await?;
                }
            }
        }
        self.counts.read = self.counts.read.saturating_sub(input.len() as u64);
        Ok(stop)
    }

    /// Picks a record's partition. Records without a key keep their order: those of one source
    /// partition, or of one pipeline, share a partition.
    fn partition(&self, record: &Record, count: usize) -> i32 {
        let key = match (&record.key, &record.origin) {
            (Some(key), _) => key,
            (None, Origin::Topic { partition, .. }) => return partition % count as i32,
            (None, _) => &self.pipeline,
        };
        Partitioner::Murmur2.by_key(Some(key), count).map_or(0, |partition| partition.0)
    }

    /// Sends a bad record with its position and cause. One that is too large is truncated.
    pub(super) async fn send_dead_letter(&mut self, mut record: Record) -> Result<(), Error> {
        let Some(topic) = &self.dead_letters else { return Err(record.to_error()) };
        let header =
            |key: &'static str, value: Bytes| Header { key: key.into(), value: Some(value) };
        let cause = shorten(record.fault.as_deref().unwrap_or_default());
        let mut notes = vec![
            header("purlin.pipeline", self.pipeline.clone()),
            header("purlin.origin", record.origin.to_string().into()),
            header("purlin.error", cause.into()),
        ];
        let bytes_left = topic.batch_bytes_max.min(self.record_bytes_max + limits::BATCH_BYTES);
        if encoded_bytes(&record) + records::record_bytes(None, None, &notes) > bytes_left {
            notes.push(header("purlin.truncated", "true".into()));
            let notes_bytes = BatchHeader::SIZE + 2 * records::record_bytes(None, None, &notes);
            let bytes_left = bytes_left.saturating_sub(notes_bytes);
            record.headers.clear();
            record.key.iter_mut().for_each(|key| key.truncate(bytes_left / 2));
            let bytes_left = bytes_left - record.key.as_ref().map_or(0, Bytes::len);
            record.value.iter_mut().for_each(|value| value.truncate(bytes_left));
        }
        // The header that delays a record's delivery is renamed, so that brokers ignore it. The
        // record may be bad because the sink's topic refuses that delay, and the dead-letter topic
        // could refuse it too.
        for delay in record.headers.iter_mut().filter(|header| header.key == DELIVER_AT) {
            delay.key = "purlin.deliver-at".into();
        }
        record.headers.append(&mut notes);
        // The timestamp is cleared, so that the dead letter's retention counts from now.
        record.timestamp_ms = None;
        self.counts.dead_letters += 1;
        let partition = self.partition(&record, topic.partitions);
        self.send(outgoing(topic.name.clone(), partition, record)).await
    }

    pub(super) async fn send(&mut self, record: ProducerRecord) -> Result<(), Error> {
        self.begin().await?;
        self.producer.send(record).await?;
        Ok(())
    }

    pub(super) async fn send_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), Error> {
        self.begin().await?;
        Ok(self.producer.send_offsets(offsets).await?)
    }

    async fn begin(&mut self) -> Result<(), Error> {
        if !self.is_open {
            self.producer.begin().await?;
            self.is_open = true;
        }
        Ok(())
    }

    /// Commits the open transaction, if any, and returns the counts of what it read and wrote.
    pub(super) async fn commit(&mut self) -> Result<Counts, Error> {
        if self.is_open {
            self.producer.commit().await?;
            self.is_open = false;
        }
        Ok(std::mem::take(&mut self.counts))
    }

    /// Aborts the open transaction, so that readers need not wait for its timeout. Returns the
    /// producer's last id and epoch.
    pub(super) async fn close(mut self) -> Identity {
        if self.is_open {
            best_effort(self.producer.abort()).await;
        }
        self.producer.producer_id()
    }
}

/// Converts a pipeline's record into the producer's record for this partition.
fn outgoing(topic: Arc<str>, partition: i32, record: Record) -> ProducerRecord {
    let Record { key, value, headers, timestamp_ms, .. } = record;
    ProducerRecord { topic, partition: Some(partition), timestamp_ms, key, value, headers }
}

/// An upper bound of the size of a batch with only this record.
fn encoded_bytes(record: &Record) -> usize {
    let Record { key, value, headers, .. } = record;
    BatchHeader::SIZE + records::record_bytes(key.as_deref(), value.as_deref(), headers)
}

/// The topics of a topic sink.
pub(super) struct Targets<'a> {
    sink: &'a TopicSink,
    /// The topics that the pipeline reads.
    sources: Sources,
    /// The sink's topic, if it may delete a record earlier than the source topic would. It is
    /// `None` if the pipeline sets `expired_records = "write"`, which accepts that.
    short_retention_topic: Option<TopicRetention>,
    /// The sink's only topic, unless its name depends on the table.
    fixed: Option<Topic>,
    /// The topics opened so far, by table name, if the sink has a topic for each table.
    by_table: HashMap<String, Topic>,
    /// When the partition counts were last refreshed.
    partitions_refreshed_at: Instant,
}

impl<'a> Targets<'a> {
    pub(super) async fn open(attempt: &Attempt<'_>, sink: &'a TopicSink) -> Result<Self, Error> {
        let sources = load_sources(attempt).await?;
        let fixed = match sink.topic.contains(TABLE_PLACEHOLDER) {
            true => None,
            false => Some(topics::open(attempt.cluster, &sources.sink_topic(sink)).await?),
        };
        let short_retention_topic = match fixed.clone().filter(|_| !sink.accepts_expired) {
            Some(topic) => Some(TopicRetention::load(attempt.cluster, topic).await?),
            None => None,
        };
        let short_retention_topic =
            short_retention_topic.filter(|target| sources.retain_longer_than(target));
        Ok(Self {
            sink,
            sources,
            short_retention_topic,
            fixed,
            by_table: HashMap::new(),
            partitions_refreshed_at: Instant::now(),
        })
    }

    /// Finds the first record that has already expired in the sink's topic, although its source
    /// topic keeps it. Returns its index and the error. See [`Sources::first_expired`].
    fn first_expired(&self, records: &[Record]) -> Option<(usize, Error)> {
        self.sources.first_expired(
            self.short_retention_topic.as_ref()?,
            records,
            SystemClock.now().0,
        )
    }

    /// Opens a table's topic before its first record.
    pub(super) async fn prepare(
        &mut self,
        cluster: &Arc<Cluster>,
        table: &str,
    ) -> Result<(), Error> {
        if self.fixed.is_none() {
            self.open_table_topic(cluster, table).await?;
        }
        Ok(())
    }

    /// Refreshes the partition counts, so that added partitions are used. Until then, this writer
    /// sends keys to their old partitions. A pipeline that reads these topics in key order has to
    /// put such records back in order, and looks ahead for them only for a while after an addition.
    async fn refresh_partition_counts(&mut self, cluster: &Cluster) {
        let names = self.fixed.iter().chain(self.by_table.values()).map(|topic| &*topic.name);
        best_effort(cluster.refresh(Some(&Vec::from_iter(names)))).await;
        for topic in self.fixed.iter_mut().chain(self.by_table.values_mut()) {
            let count = cluster.topic(&topic.name).map_or(0, |info| info.partitions.len());
            topic.partitions = topic.partitions.max(count);
        }
        self.partitions_refreshed_at = Instant::now();
    }

    fn topic_of(&self, record: &Record) -> Option<&Topic> {
        self.fixed.as_ref().or_else(|| self.by_table.get(record.origin.name()))
    }

    /// Opens the records' topics, and sets the fault of those that a broker would reject.
    async fn admit(&mut self, cluster: &Arc<Cluster>, records: &mut [Record]) -> Result<(), Error> {
        if self.partitions_refreshed_at.elapsed() >= PARTITION_REFRESH_INTERVAL {
            Box::pin(self.refresh_partition_counts(cluster)).await;
        }
        // Delay headers are checked only for a fixed topic. Only records from a source topic have
        // them, and those never go to a topic for each table.
        if let Some(topic) = &self.fixed {
            Box::pin(delays::reject(cluster, &topic.name, records)).await?;
        }
        for record in records.iter_mut().filter(|record| record.fault.is_none()) {
            let topic = match self.topic_of(record) {
                Some(topic) => topic,
                None => self.open_table_topic(cluster, record.origin.name()).await?,
            };
            let Topic { name, batch_bytes_max, .. } = topic;
            if topic.is_compacted && record.key.is_none() {
                let cause = format!("it has no key, and topic {name} is compacted");
                record.fault = Some(cause.into());
            } else if encoded_bytes(record) > *batch_bytes_max {
                let cause = format!(
                    "it is larger than max.message.bytes of topic {name} ({batch_bytes_max})"
                );
                record.fault = Some(cause.into());
            }
        }
        Ok(())
    }

    /// Opens the topic for this table's records, and remembers it.
    async fn open_table_topic(
        &mut self,
        cluster: &Arc<Cluster>,
        table: &str,
    ) -> Result<&Topic, Error> {
        if self.by_table.len() >= limits::TOPICS_MAX {
            let cause = format!("more than {} tables; split the pipeline", limits::TOPICS_MAX);
            return Err(Error::Fatal(cause));
        }
        let name = self.sink.topic.replace(TABLE_PLACEHOLDER, &topic_part(table));
        let topic = topics::open(cluster, &topics::plain(&name, self.sink.partitions)).await?;
        Ok(self.by_table.entry(table.to_owned()).or_insert(topic))
    }
}
