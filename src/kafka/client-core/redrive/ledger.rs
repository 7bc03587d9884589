//! Stores the progress of redrives, so that a later run can continue. A redrive sends a share
//! group's dead letters (the records that it gave up on) back to their source partitions.
//!
//! A *run* is one execution of a redrive. A dead letter is *done* once it needs no redrive any
//! more. The offsets of done letters are stored as a share group's state, which does not expire. An
//! *intent* describes the batch that a run is about to write. It is stored as the metadata of a
//! committed offset. The transaction that commits it fences earlier runs.

use super::RUNNING_PREFIX;
use crate::coordinator::Coordinator;
use crate::group::offsets::{Committed, fetch_optionally_stable};
use crate::partition::TopicPartition;
use crate::producer::TransactionVersion;
use crate::requests::default_if_no_group;
use crate::{
    Admin, Cluster, Error, GroupOffsets, TransactionError, TransactionOptions,
    TransactionalProducer,
};
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_admin_api::redrive::{Done, Intent, Producer};
use purlin_base::types::Offset;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The producer epochs that batches get. A later run finds an interrupted batch by its producer id
/// and epoch. A mirror or a restore removes the id, and leaves a trace of it only if the epoch is
/// above 0 (see `strip_producer_id`), so epoch 0 is not used. The highest epochs are left for later
/// runs to fence this one with, because the coordinator issues a new producer id once the epochs
/// are used up.
const BATCH_EPOCHS: RangeInclusive<i16> = 1..=32_000;

/// The progress in one partition of the dead-letter topic.
#[derive(Default)]
pub(super) struct PartitionProgress {
    /// The offsets of the dead letters that need no redrive any more.
    pub(super) done: Done,
    /// The batch that a run was about to write, and may or may not have written.
    pub(super) intent: Option<Intent>,
}

/// The stored progress of one group's redrives, kept in the cluster itself.
pub(super) struct Ledger {
    admin: Admin,
    /// The transactional id, which is also the name of the share group that stores the done
    /// offsets.
    name: String,
    /// The coordinator of the consumer group whose committed offsets carry the intents.
    intent_group: Coordinator,
    /// The dead-letter topic.
    topic: String,
    /// The producer that commits intents. It is `None` in a dry run, which writes nothing.
    producer: Option<TransactionalProducer>,
}

impl Ledger {
    /// Opens the ledger. With `writes`, this fences any earlier run and ends its transaction.
    pub(super) async fn open(
        cluster: &Arc<Cluster>,
        group: &str,
        topic: &str,
        writes: bool,
    ) -> Result<Self, Error> {
        let name = format!("{REDRIVE_PREFIX}{group}");
        let options = TransactionOptions {
            version_max: TransactionVersion::V1,
            ..TransactionOptions::new(&name)
        };
        let producer = match writes {
            true => Some(TransactionalProducer::init(Arc::clone(cluster), options).await?),
            false => None,
        };
        Ok(Self {
            admin: Admin::new(Arc::clone(cluster)),
            name,
            intent_group: Coordinator::new(
                Arc::clone(cluster),
                &format!("{RUNNING_PREFIX}{group}"),
            ),
            topic: topic.to_owned(),
            producer,
        })
    }

    /// Reads the committed offsets that carry the intents. With `is_stable`, it waits for those of
    /// an open transaction.
    async fn read_intent_offsets(
        &self,
        is_stable: bool,
    ) -> Result<BTreeMap<TopicPartition, Committed>, Error> {
        let mut all = BTreeMap::new();
        for (topic_partition, fetched) in default_if_no_group(
            fetch_optionally_stable(&self.intent_group, None, None, is_stable).await,
        )? {
            let fetched = fetched.map_err(|code| Error::refused("the last redrive", code, None))?;
            all.extend(fetched.map(|committed| {
                ((topic_partition.topic.to_string(), topic_partition.partition), committed)
            }));
        }
        Ok(all)
    }

    /// Reads the stored progress, by partition of the dead-letter topic.
    pub(super) async fn read(&self) -> Result<BTreeMap<i32, PartitionProgress>, Error> {
        // Intents are read first, because another run may be at work, and it saves its progress
        // before it clears its intent. In the other order, this read could miss both, and take that
        // batch's letters for unsent.
        let intents = self.read_intent_offsets(self.producer.is_some()).await?;
        let share_state =
            default_if_no_group(self.admin.share_state().partitions(&self.name, true).await)?;
        let mut all = BTreeMap::<i32, PartitionProgress>::new();
        for ((_, partition), committed) in
            intents.into_iter().filter(|entry| entry.0.0 == self.topic)
        {
            let entry = all.entry(partition).or_default();
            entry.intent = committed.metadata.as_deref().and_then(Intent::parse);
            // An offset without an intent was committed by release 0.1.1, for which it meant that
            // all earlier letters are done.
            if entry.intent.is_none() {
                entry.done.add(Offset::ZERO..committed.offset);
            }
        }
        for ((_, partition), row) in share_state.into_iter().filter(|entry| entry.0.0 == self.topic)
        {
            let done = &mut all.entry(partition).or_default().done;
            done.add(Offset::ZERO..row.start_offset);
            row.finished
                .iter()
                .for_each(|range| done.add(range.first_offset..range.last_offset.next()));
        }
        Ok(all)
    }

    fn producer_or_error(&mut self) -> Result<&mut TransactionalProducer, TransactionError> {
        self.producer.as_mut().ok_or(TransactionError::State("a dry run writes nothing"))
    }

    /// The current producer id and epoch, or `None` in a dry run.
    pub(super) fn producer(&self) -> Option<Producer> {
        self.producer.as_ref().map(TransactionalProducer::producer_id)
    }

    /// Raises the producer's epoch for the next batch. Fails if a later run has begun.
    pub(super) async fn next_producer(&mut self) -> Result<Producer, TransactionError> {
        let writer = self.producer_or_error()?;
        for _ in 0..i16::MAX {
            writer.raise_epoch().await?;
            if BATCH_EPOCHS.contains(&writer.producer_id().1.0) {
                return Ok(writer.producer_id());
            }
        }
        Err(TransactionError::State("the coordinator does not raise the producer's epoch"))
    }

    /// Makes `target` refuse the batches of earlier runs.
    pub(super) async fn fence(&mut self, target: &TopicPartition) -> Result<(), TransactionError> {
        self.producer_or_error()?.fence_partition(&target.0, target.1).await
    }

    /// Commits a new intent. The outcome of the previous one must already be saved.
    pub(super) async fn commit_intent(
        &mut self,
        partition: i32,
        done: &Done,
        intent: &Intent,
    ) -> Result<(), TransactionError> {
        let mut position = GroupOffsets::new(self.intent_group.group.as_str());
        position.set(&self.topic, partition, done.next_not_done(Offset::ZERO));
        position.metadata = intent.to_text();
        self.commit(&position).await
    }

    /// Commits the offsets in a transaction. Fails if a later run has begun.
    async fn commit(&mut self, position: &GroupOffsets) -> Result<(), TransactionError> {
        let producer = self.producer_or_error()?;
        producer.begin().await?;
        producer.send_offsets(position).await?;
        producer.commit().await
    }

    /// Stores which dead letters of `partition` are done. A dry run stores nothing.
    pub(super) async fn save(&self, partition: i32, done: &Done) -> Result<(), Error> {
        if self.producer.is_none() {
            return Ok(());
        }
        let topic_partition = (self.topic.as_str(), partition);
        let start = done.next_not_done(Offset::ZERO);
        self.admin
            .share_state()
            .set_progress(&self.name, topic_partition, start, &done.later(), true)
            .await
    }

    /// Saves the progress after a partition is finished. Apache Kafka stores only a start offset
    /// and no ranges, so on Kafka the start moves past the skipped letters, up to the last done
    /// one.
    pub(super) async fn finish_partition(
        &self,
        partition: i32,
        mut done: Done,
    ) -> Result<(), Error> {
        self.save(partition, &done).await?;
        if let Some(&[_, last]) = done.later().last()
            && !self.admin.features().is_purlin().await?
        {
            done.add(Offset::ZERO..last);
            self.save(partition, &done).await?;
        }
        Ok(())
    }

    /// Clears the intents with a commit. The coordinator refuses that commit if a later run has
    /// begun. It would not refuse a deletion of the group, which could thus remove the later run's
    /// intents.
    pub(super) async fn close(mut self) -> Option<()> {
        self.producer.as_ref()?;
        let mut intents = self.read_intent_offsets(true).await.ok()?;
        intents.retain(|topic_partition, _| topic_partition.0 == self.topic);
        intents.first_key_value()?;
        let mut position = GroupOffsets::new(self.intent_group.group.as_str());
        for (topic, partition) in intents.keys() {
            position.set(topic, *partition, Offset::NONE);
        }
        self.commit(&position).await.ok()?;
        // This read waits for the transaction's commit marker, so that a dry run or a listing sees
        // the result.
        self.read_intent_offsets(true).await.ok().map(drop)
    }
}
