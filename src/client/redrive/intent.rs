//! One batch of redriven records. It has a producer id of its own, by which any run can find it or
//! send it again without a duplicate.

use super::log::{Log, Stored};
use crate::client::admin::TopicPartition;
use crate::client::consumer::Isolation;
use crate::client::producer::sender::identify;
use crate::client::{Cluster, Error};
use crate::env::clock::{Clock as _, SystemClock};
use crate::protocol::ErrorCode;
use crate::protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use crate::protocol::records::{BatchBuilder, Compression};
use crate::types::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Intent {
    pub(super) target: TopicPartition,
    pub(super) producer: ProducerId,
    /// The batch is not below this offset.
    floor: Offset,
    /// The offsets of its dead letters, ascending.
    pub(super) letters: Vec<Offset>,
}

/// The topic does not take a batch.
pub(super) struct Refusal {
    pub(super) cause: Error,
    /// The places of the records at fault, if the broker names them.
    pub(super) culprits: Vec<i32>,
}

impl Intent {
    pub(super) async fn new(
        cluster: &Arc<Cluster>,
        target: &TopicPartition,
        letters: Vec<Offset>,
    ) -> Result<Self, Error> {
        let floor = Log::open(cluster, target, Isolation::ReadUncommitted).await?.offsets().end;
        Ok(Self {
            target: target.clone(),
            producer: identify(Arc::clone(cluster)).await?.id,
            floor,
            letters,
        })
    }

    /// The same for some of its letters. A partition takes only one of the two batches.
    pub(super) fn narrowed(&self, letters: Vec<Offset>) -> Self {
        Self { target: self.target.clone(), letters, ..*self }
    }

    /// The metadata of a committed offset.
    pub(super) fn to_text(&self) -> String {
        let numbers = [self.target.1.into(), self.producer.0, self.floor.0]
            .into_iter()
            .chain(self.letters.iter().map(|it| it.0));
        numbers.fold(self.target.0.clone(), |text, number| text + " " + &number.to_string())
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (topic, numbers) = text.split_once(' ')?;
        let numbers: Vec<i64> = numbers
            .split(' ')
            .map(|it| it.parse().ok().filter(|it| (0..i64::MAX).contains(it)))
            .collect::<Option<_>>()?;
        let (&[partition, producer, floor], letters) = numbers.split_first_chunk()?;
        Some(Self {
            target: (topic.to_owned(), partition.try_into().ok()?),
            producer: ProducerId(producer),
            floor: Offset(floor),
            letters: letters.iter().copied().map(Offset).collect(),
        })
    }

    pub(super) async fn is_written(&self, cluster: &Arc<Cluster>) -> Result<bool, Error> {
        match cluster.require_topic(&self.target.0).await {
            Ok(topic) if topic.partition(self.target.1).is_some() => {}
            Ok(_) | Err(Error::UnknownTopic { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        let mut consumer = Log::open(cluster, &self.target, Isolation::ReadUncommitted)
            .await?
            .consumer(self.floor)
            .await?;
        while let Some(batch) = consumer.next().await? {
            if batch.header.producer_id == self.producer {
                // A shorter one is a later run's, which narrowed it.
                let count = batch.header.next_offset().since(batch.header.base_offset);
                return Ok(count >= self.letters.len() as i64);
            }
        }
        Ok(false)
    }

    /// After an error, the batch may or may not be written.
    pub(super) async fn write(
        &self,
        cluster: &Arc<Cluster>,
        records: &[Stored],
    ) -> Result<Option<Refusal>, Error> {
        let compression = records.iter().map(|it| it.1).find(|it| *it != Compression::None);
        let mut batch = BatchBuilder::new(compression.unwrap_or(Compression::None));
        batch.set_producer(self.producer, ProducerEpoch(0), Sequence(0));
        // With their old timestamps, retention might delete them at once.
        let now = SystemClock.now();
        for (record, _) in records {
            batch.append(now, record.key.as_deref(), record.value.as_deref(), &record.headers);
        }
        let (batch, mut backoff) = (batch.build(), cluster.backoff());
        let deadline = Instant::now() + Duration::from_millis(cluster.options().request_timeout_ms);
        loop {
            match self.produce(cluster, batch.clone()).await {
                Err(error) if error.is_retriable() && Instant::now() < deadline => {
                    backoff.wait().await
                }
                // The batch that this one narrows came first.
                Err(error)
                    if error.code() == Some(ErrorCode::OutOfOrderSequenceNumber)
                        && self.is_written(cluster).await? =>
                {
                    return Ok(None);
                }
                // An earlier attempt may have met other configs.
                Ok(Some(_)) if self.is_written(cluster).await? => return Ok(None),
                outcome => return outcome,
            }
            // The next attempt reports a cluster that stays unreachable.
            let _ = cluster.refresh(Some(&[&self.target.0])).await;
        }
    }

    async fn produce(&self, cluster: &Cluster, batch: Bytes) -> Result<Option<Refusal>, Error> {
        let (name, index) = &self.target;
        let error =
            |code, message| Error::refused(format!("writing to {name}-{index}"), code, message);
        let known = cluster.topic(name).zip(cluster.leader(name, *index));
        let (topic, (node, _)) = known.ok_or_else(|| error(ErrorCode::LeaderNotAvailable, None))?;
        let partition_data = vec![PartitionProduceData {
            index: PartitionIndex(*index),
            records: Some(batch),
            ..Default::default()
        }];
        let topic_data = vec![TopicProduceData {
            name: name.into(),
            topic_id: topic.id,
            partition_data,
            ..Default::default()
        }];
        let timeout_ms =
            i32::try_from(cluster.options().request_timeout_ms / 2).unwrap_or(i32::MAX);
        let request = ProduceRequest { acks: -1, timeout_ms, topic_data, ..Default::default() };
        let response = cluster.broker(node).await?.call(&request).await?;
        let row = response.responses.first().and_then(|it| it.partition_responses.first());
        let row = row.ok_or_else(|| error(ErrorCode::UnknownServerError, None))?;
        let message =
            row.record_errors.first().and_then(|it| it.batch_index_error_message.as_deref());
        let cause = error(row.error_code, message.or(row.error_message.as_deref()));
        match row.error_code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => Ok(None),
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp => Ok(Some(Refusal {
                cause,
                culprits: row.record_errors.iter().map(|it| it.batch_index).collect(),
            })),
            _ => Err(cause),
        }
    }
}
