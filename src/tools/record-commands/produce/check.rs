//! The check with which `purlin produce` begins: it reads regular files once before anything is
//! sent, so that a bad record leaves the topic as it was.
//!
//! Encoding the records takes most of the time, and nothing is being sent meanwhile, so the work is
//! spread over several threads.

use super::input::{self, Chunk, Input, RecordSettings};
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::TimestampMs;
use purlin_client_core::admin::Resource;
use purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX;
use purlin_client_core::{Admin, Error, ProducerOptions, ProducerRecord};
use purlin_schema::WorkBudget;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::limits::{CLI_LARGE_RECORD_BYTES, CLI_QUEUED_CHUNKS_MAX};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering::Relaxed};
use std::sync::mpsc::sync_channel;

/// The most threads on which `purlin produce` checks a file.
const CLI_CHECK_THREADS_MAX: usize = 4;

/// The limits of the producer and the topic, against which records are checked before sending.
#[derive(Debug)]
pub(super) struct RecordLimits {
    /// The size of the largest record that the producer accepts.
    buffer_bytes: usize,
    compression: Compression,
    /// The topic's `max.message.bytes`.
    message_bytes_max: Option<usize>,
    /// The topic's number of partitions, if it is known.
    partitions: Option<usize>,
    /// Whether the topic is compacted, and so refuses records without a key.
    needs_key: bool,
    /// Whether a large record was seen while the topic's limit was unknown.
    has_large_record: AtomicBool,
    /// The highest partition that a record has named.
    highest_partition: AtomicI32,
}

impl RecordLimits {
    /// The producer's limits alone, for a topic that does not exist yet.
    pub(super) fn of_new_topic(options: &ProducerOptions) -> Self {
        Self {
            buffer_bytes: options.buffer_bytes.min(CLIENT_RECORD_BYTES_MAX),
            compression: options.compression,
            message_bytes_max: None,
            partitions: None,
            needs_key: false,
            has_large_record: AtomicBool::new(false),
            highest_partition: AtomicI32::new(0),
        }
    }

    /// Whether the files need no second check against the limits in `topic`. That is so if every
    /// record that was checked against `self` is certain to pass those limits too.
    pub(super) fn implies(&self, topic: &Self) -> bool {
        let highest = usize::try_from(self.highest_partition.load(Relaxed)).unwrap_or(0);
        !self.has_large_record.load(Relaxed)
            && !topic.needs_key
            && topic.safe_record_bytes() >= self.safe_record_bytes()
            && topic.partitions.is_none_or(|count| highest < count)
    }

    /// Warns if the topic's `max.message.bytes` could not be read, and a record was large enough
    /// that it may exceed that limit.
    pub(super) fn warn_of_unchecked(&self, topic: &str) {
        if self.has_large_record.load(Relaxed) {
            warn(&format!(
                "large records were not checked against the limit of '{topic}', because that needs \
                 DescribeConfigs on it; if one is refused, the load stops part-way"
            ));
        }
    }

    /// Reads the topic's limits. If the cluster refuses to describe its configs, those limits stay
    /// unknown.
    pub(super) async fn of(
        admin: &Admin,
        topic: &str,
        partitions: Option<usize>,
        options: &ProducerOptions,
    ) -> Result<Self, Error> {
        let configs = admin.describe_configs(&Resource::Topic(topic.to_owned()), false).await;
        let configs = match configs {
            Err(error) if !error.is_retriable() => Vec::new(),
            result => result?,
        };
        let value = |name| configs.iter().find(|config| config.name == name)?.value.as_deref();
        Ok(Self {
            message_bytes_max: value("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
            partitions,
            needs_key: value("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            ..Self::of_new_topic(options)
        })
    }

    pub(super) fn needs_key(&self) -> bool {
        self.needs_key
    }

    /// The size below which a record is taken to fit the limits, so that the check need not build a
    /// batch to measure it.
    pub(super) fn safe_record_bytes(&self) -> usize {
        self.message_bytes_max.unwrap_or(2 * CLI_LARGE_RECORD_BYTES).min(self.buffer_bytes) / 2
    }

    /// The size of a batch that holds only this record.
    fn batch_bytes(&self, record: &ProducerRecord) -> usize {
        let mut batch = BatchBuilder::new(self.compression);
        batch.append(
            TimestampMs(0),
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        batch.build().len()
    }

    pub(super) fn check(&self, record: &ProducerRecord) -> Result<(), Failure> {
        let topic = &record.topic;
        let bytes = record.bytes_max();
        if bytes > self.buffer_bytes {
            return Err(Error::RecordTooLarge { bytes, bytes_max: self.buffer_bytes }.into());
        }
        if self.message_bytes_max.is_none() && bytes > self.safe_record_bytes() {
            self.has_large_record.store(true, Relaxed);
        }
        if let Some(partition) = record.partition {
            self.highest_partition.fetch_max(partition, Relaxed);
        }
        if let Some(limit) = self
            .message_bytes_max
            .filter(|limit| bytes > *limit / 2 && self.batch_bytes(record) > *limit)
        {
            return Err(Failure::new(
                format!(
                    "the record would get MESSAGE_TOO_LARGE: it has {bytes} bytes, and '{topic}' has max.message.bytes={limit}"
                ),
                format!(
                    "compress it with -z zstd; or purlin topic alter {topic} -c max.message.bytes=BYTES"
                ),
            ));
        }
        if let Some((partition, count)) = record.partition.zip(self.partitions)
            && usize::try_from(partition).is_ok_and(|index| index >= count)
        {
            let topic = topic.to_string();
            return Err(super::explain(Error::UnknownPartition { topic, partition, count }));
        }
        if self.needs_key && record.key.is_none() {
            return Err(Failure::new(
                format!("the record has no key, which the compacted topic '{topic}' needs"),
                "give it one with -K, --key-column or --key",
            ));
        }
        Ok(())
    }
}

/// Checks the regular files among `inputs`, and fails at the first record that could not be sent.
pub(super) fn files(
    inputs: &mut [Input],
    settings: &RecordSettings,
    record_limits: &RecordLimits,
) -> Result<(), Failure> {
    let (sender, receiver) = sync_channel::<(usize, Chunk)>(CLI_QUEUED_CHUNKS_MAX);
    let receiver = Mutex::new(receiver);
    let first = Mutex::new(None::<(usize, Failure)>);
    let first_failure = || first.lock();
    let work = || {
        let next = || receiver.lock().recv();
        while let Ok((index, chunk)) = next() {
            if let Err(failure) = check_chunk(chunk, settings, record_limits) {
                let mut first = first_failure();
                if first.as_ref().is_none_or(|(earliest, _)| index < *earliest) {
                    *first = Some((index, failure));
                }
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let read = std::thread::scope(|scope| {
        for _ in 0..cores.min(CLI_CHECK_THREADS_MAX) {
            scope.spawn(work);
        }
        let mut count = 0;
        let read = input::check_all(inputs, settings, record_limits, &mut |chunk| {
            count += 1;
            first_failure().is_none() && sender.send((count, chunk)).is_ok()
        });
        // The scope waits for the workers, which end only once the channel is closed.
        drop(sender);
        read
    });
    // A worker's failure is preferred to a read error. Reading stops at its error, so a record that
    // a worker refused comes earlier in the input.
    let worker_failure = first_failure().take();
    // A single record cannot be left half sent. So if the whole input is one record, the worker's
    // failure is dropped, and the cluster decides whether to accept the record.
    let worker_failure =
        worker_failure.filter(|_| !(matches!(read, Ok(1)) && inputs.iter().all(Input::is_regular)));
    worker_failure.map(|(_, failure)| failure).or(read.err().flatten()).map_or(Ok(()), Err)
}

fn check_chunk(
    chunk: Chunk,
    settings: &RecordSettings,
    record_limits: &RecordLimits,
) -> Result<(), Failure> {
    chunk.records.into_iter().try_for_each(|(origin, mut record)| {
        let encoded = settings
            .encoders
            .apply(&mut record, settings.csv.as_ref(), &WorkBudget::unlimited())
            .map_err(Failure::plain);
        encoded.and_then(|_| record_limits.check(&record)).map_err(|failure| origin.locate(failure))
    })
}
