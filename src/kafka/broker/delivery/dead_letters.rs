//! Builds a queue's dead letters, and sends them to the leader of their partition.
//!
//! A *queue* is a loaded share-partition, and a *letter* is written for each record that its group
//! gives up. The *store* is the share coordinator. Before letters are sent, the queue stores a
//! *mark*: the dead-letter partition, and an offset in it. That partition's leader searches from
//! the mark and appends only the missing letters, so a retry or a new leader of the queue causes no
//! duplicates.
//!
//! No letter is ever dropped. If it cannot be written, its record stays in the state Archiving, and
//! the reason appears in the health report.

use super::append_letters::{AppendLettersRequest, AppendLettersResponse, Failure};
use super::author::Author;
use super::batches::Read;
use super::letter::Source;
use super::letter_batch::LetterBatchBuilder;
use super::queue::Queue;
use super::state::{Mark, Route};
use super::{Delivery, Error, decode};
use crate::limits::delivery::{
    DEAD_LETTER_BYTES_MAX, READ_BYTES_MAX, READS_PER_TURN_MAX, RETRY_MS,
};
use bytes::Bytes;
use purlin_base::env::rng;
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use purlin_metadata::Cause;
use purlin_metadata::state::configs::share::{DeadLetters, accepts_dead_letters};
use purlin_metadata::state::{Command, CreateTopics, NewTopic, Response};
use purlin_replication::partition::{Isolation, next_offset};
use purlin_settings::broker::NUM_PARTITIONS;
use purlin_settings::group::DEAD_LETTER_TOPIC;
use purlin_settings::topic::DEAD_LETTER_TOPIC_FLAG;
use std::time::Duration;
use tokio::time::sleep;

/// The most dead letters in one call.
const DEAD_LETTERS_PER_CALL_MAX: usize = 2_000;
/// Longest pause between attempts to write dead letters.
const DEAD_LETTER_RETRY_MS_MAX: u64 = 2_000;
/// A failure that may pass by itself becomes a health finding after this long.
const DEAD_LETTER_GRACE_MS: i64 = 10_000;

/// The dead-letter topic, once it is known to accept letters.
struct DeadLetterTopic {
    id: TopicId,
    partitions: usize,
    batch_bytes_max: usize,
}

/// The result of one step of the dead-letter writer.
enum Progress {
    /// The step achieved something, and the next one can follow at once.
    Made,
    /// Nothing can be done until the next write to the store has ended.
    WaitsForStore,
    /// No letter is due.
    Done,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Transient(error.to_string())
    }
}

impl Queue {
    /// Writes dead letters as they become due, and retries after failures. Never returns.
    pub(super) async fn write_dead_letters(&self, delivery: &Delivery) {
        let mut failing_since = None;
        let mut pause_ms = RETRY_MS;
        loop {
            match Box::pin(self.dead_letter_step(delivery)).await {
                Ok(Progress::Made) => (failing_since, pause_ms) = (None, RETRY_MS),
                Ok(Progress::WaitsForStore) => self.dead_letters_wakeup.notified().await,
                Ok(Progress::Done) => {
                    (failing_since, pause_ms) = (None, RETRY_MS);

                    self.lock().problem = None;
                    self.dead_letters_wakeup.notified().await;
                }
                Err(failure) => {
                    let now_ms = self.clock.monotonic_ms();
                    let failing_for = now_ms - *failing_since.get_or_insert(now_ms);
                    match failure {
                        Failure::Transient(_) if failing_for < DEAD_LETTER_GRACE_MS => {}
                        Failure::Transient(why) | Failure::Refused(why) => self.report(why),
                    }
                    sleep(Duration::from_millis(pause_ms)).await;
                    pause_ms = (2 * pause_ms).min(DEAD_LETTER_RETRY_MS_MAX);
                }
            }
        }
    }

    /// Records why letters cannot be written, for the health report, and logs the first such
    /// failure.
    fn report(&self, why: String) {
        if self.lock().problem.replace(why.clone()).is_none() {
            let group = &*self.key.group;
            let partition = self.partition.topic_partition();
            purlin_base::warn!(?group, %partition, why, "dead letters cannot be written");
        }
    }

    /// The group and the partition that this queue's letters come from.
    fn source(&self) -> Source {
        let partition = self.partition.topic_partition().clone();
        Source { group: self.key.group.to_string(), partition }
    }

    /// Takes the next step towards writing the due letters, which depends on the state of the mark.
    async fn dead_letter_step(&self, delivery: &Delivery) -> Result<Progress, Failure> {
        let config = {
            let inner = self.lock_refreshed()?;
            let is_due = inner.state.dead_letters().next().is_some();
            let config = inner.settings.dead_letters.clone().filter(|_| is_due);
            let Some(config) = config else { return Ok(Progress::Done) };
            config
        };
        let target =
            delivery.target(&config, self.partition.topic_partition().topic.as_str()).await?;
        let route = self.lock().state.mark.route(target.id);
        match route {
            Route::Wait => {
                self.store_wakeup.notify_one();
                Ok(Progress::WaitsForStore)
            }
            Route::Send(mark) => self.send_letters(delivery, &config, &target, mark).await,
            // The mark is in a former dead-letter topic. It is cleared once that topic has been
            // searched to the end, or is gone.
            Route::Leave(mark) => {
                let exists = delivery.current_image().await?.topic_by_id(mark.topic).is_some();
                if !exists || self.append_letters(delivery, mark, Bytes::new()).await?.is_complete {
                    self.set_mark(None);
                }
                Ok(Progress::Made)
            }
            Route::Choose => {
                let count = i32::try_from(target.partitions).unwrap_or(i32::MAX).max(1);
                let topic = target.id;
                let partition = PartitionIndex(self.key.partition.0 % count);
                let probe = self.empty_request(topic, partition);
                let offset = delivery.append_letters(probe).await?.searched_to;
                self.set_mark(Some(Mark { topic, partition, offset, is_sealed: false }));
                Ok(Progress::WaitsForStore)
            }
        }
    }

    /// A request without letters, which only asks for the partition's high watermark.
    fn empty_request(&self, topic: TopicId, partition: PartitionIndex) -> AppendLettersRequest {
        let source = self.source();
        let owner = (self.key.clone(), self.token);
        AppendLettersRequest {
            source,
            owner,
            topic,
            partition,
            from: None,
            is_last: false,
            batch: Bytes::new(),
        }
    }

    /// Changes the mark, and wakes the task that writes it to the store.
    fn set_mark(&self, mark: Option<Mark>) {
        self.lock().state.mark.set(mark);
        self.store_wakeup.notify_one();
    }

    /// Builds one batch of the due letters, and sends it to the mark's partition.
    async fn send_letters(
        &self,
        delivery: &Delivery,
        config: &DeadLetters,
        target: &DeadLetterTopic,
        mark: Mark,
    ) -> Result<Progress, Failure> {
        let due = self.lock().state.dead_letters().take(DEAD_LETTERS_PER_CALL_MAX).collect();
        let mut builder =
            LetterBatchBuilder::new(self.source(), self.key.topic, due, target.batch_bytes_max);
        if config.copies_record {
            builder = self.copy_records(builder).await?;
        } else {
            builder.add_headers_only(Offset(i64::MAX));
        }
        self.append_letters(delivery, mark, builder.build()).await?;
        self.lock().problem = None;
        Ok(Progress::Made)
    }

    /// Fills the batch with letters that have their records' contents.
    async fn copy_records(
        &self,
        mut builder: LetterBatchBuilder,
    ) -> Result<LetterBatchBuilder, Error> {
        for _ in 0..READS_PER_TURN_MAX {
            let offsets = self.check_leader()?;
            // Retention has deleted the records below the log start, so their letters get no copy.
            builder.add_headers_only(offsets.log_start);
            let Some(next) = builder.next_offset() else { break };
            let isolation = if next < offsets.last_stable {
                Isolation::ReadCommitted
            } else {
                Isolation::ReadUncommitted
            };
            let request = self.request(next, READ_BYTES_MAX, true, isolation);
            let read_result = self.partition.tiered().read_awaiting_downloads(request).await?;
            let batches = self.partition.reads().load(read_result.records).await?;
            next_offset(&batches).ok_or(Error::Unavailable)?;
            let read = Read::new(batches, read_result.aborted);
            let add = move || builder.add_copies(&read, isolation).map(|()| builder);
            builder = decode(&self.decoders, add).await?;
        }
        Ok(builder)
    }

    /// Sends a batch of letters. Records whose letters the partition now has leave the state
    /// Archiving.
    async fn append_letters(
        &self,
        delivery: &Delivery,
        mark: Mark,
        batch: Bytes,
    ) -> Result<AppendLettersResponse, Failure> {
        let from = Some(mark.offset);
        let is_last = mark.is_sealed;
        let request = AppendLettersRequest {
            from,
            is_last,
            batch,
            ..self.empty_request(mark.topic, mark.partition)
        };
        let result = Box::pin(delivery.append_letters(request)).await?;
        let mut inner = self.lock();
        inner.state.archive(&result.finished);
        inner.state.dead_lettered(&result.written, result.searched_to);
        self.store_wakeup.notify_one();
        Ok(result)
    }
}

impl Delivery {
    /// Resolves the dead-letter topic for records of the topic `source`. Checks its name and the
    /// rights of the user who configured it, and creates it if the config allows that.
    async fn target(&self, config: &DeadLetters, source: &str) -> Result<DeadLetterTopic, Failure> {
        config.check_name().map_err(Failure::Refused)?;
        self.check_rights(config, source).map_err(Failure::Refused)?;
        let name = &config.topic;
        if config.auto_create && self.handles.metadata.image().topic_by_name(name).is_none() {
            self.create_topic(name).await?;
        }
        let image = self.handles.metadata.image();
        let Some(topic) = image.topic_by_name(name) else {
            let why =
                format!("{name} does not exist: create it with {DEAD_LETTER_TOPIC_FLAG}=true");
            let will_be_created = config.auto_create;
            return Err(if will_be_created {
                Failure::Transient(why)
            } else {
                Failure::Refused(why)
            });
        };
        if !accepts_dead_letters(image.state(), &topic.name) {
            return Err(Failure::Refused(format!("{name} needs {DEAD_LETTER_TOPIC_FLAG}=true")));
        }
        if let Some(cause) = image.state().read_only_reason(topic.name.as_str()) {
            return Err(Failure::Refused(cause));
        }
        if image.running_restore(&topic.name).is_some() {
            return Err(Failure::Transient(format!("{name} is being restored")));
        }
        let limits = image.topic_config(topic, self.handles.node, &self.handles.statics());
        let bytes_max = usize::try_from(limits.message_bytes_max.min(limits.segment_bytes));
        let batch_bytes_max = bytes_max.unwrap_or(0).min(DEAD_LETTER_BYTES_MAX);
        Ok(DeadLetterTopic { id: topic.id, partitions: topic.partition_count(), batch_bytes_max })
    }

    /// Checks that the user who configured the dead letters has the rights that they need.
    fn check_rights(&self, config: &DeadLetters, source: &str) -> Result<(), String> {
        let policy = self.handles.config.access_policy();
        let image = self.handles.metadata.image();
        let enforced = self.handles.enforced(&image);
        Author::stored(config.author.as_deref(), image.state().metadata_version())
            .check(&policy, &image, enforced, config, &[source])
            .map_err(|cause| format!("{cause}; or set {DEAD_LETTER_TOPIC} again as a user who may"))
    }

    async fn create_topic(&self, name: &str) -> Result<(), Failure> {
        let handles = &self.handles;
        let topic = NewTopic {
            name: name.to_owned(),
            id: TopicId(rng::id_bytes()),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: vec![(DEAD_LETTER_TOPIC_FLAG.name.to_owned(), Some("true".to_owned()))],
        };
        let command = Command::CreateTopics(CreateTopics {
            topics: vec![topic],
            partitions_default: NUM_PARTITIONS.get(&handles.config),
            replication_factor_default: handles.config.replication_factor_default(),
            validate_only: false,
            now: handles.clock.now(),
        });
        let failed = |why: String| Failure::Transient(format!("{name} was not created: {why}"));
        let cause = Cause::rule("a share group needs it for its dead letters");
        let response = cause.scope(handles.metadata.propose(command)).await;
        let Response::CreateTopics(results) =
            response.map_err(|error| failed(error.to_string()))?
        else {
            return Ok(());
        };
        match results.into_iter().find_map(|result| result.outcome.err()) {
            Some(refusal) => Err(failed(refusal.to_string())),
            None => {
                purlin_base::info!(topic = name, "created a dead-letter topic");
                Ok(())
            }
        }
    }
}
