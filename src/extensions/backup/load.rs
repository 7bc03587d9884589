//! The step of a restore that produces one partition's saved batches to the target cluster, at
//! their original offsets. It continues from where the target's log ends, so an interrupted restore
//! resumes.

use super::chunk::ChunkReader;
use super::format::{Partition, Topic};
use super::{Error, Session, Store};
use bytes::Bytes;
use purlin_admin_api::tags::{ATTACH_TAG, RESTORE_TAG};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::tier::Attachment;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::bulk::{BROKER_TIMEOUT_MS, check, omitted};
use purlin_client_core::requests;
use purlin_client_core::writer::{self, WriteOutcome};
use purlin_records::copying::Rewriter;

/// What a restore did for one partition.
#[derive(Debug, Default)]
pub(super) struct LoadStats {
    pub(super) sent_bytes: u64,
    /// The transactions that the backup left open, and that the restore aborted.
    pub(super) aborted_transactions: usize,
}

/// Loads one partition of the target cluster.
pub(super) struct Loader<'a> {
    pub(super) session: &'a Session<'a>,
    /// The value of the topic's config `purlin.restore`, which names the restore that is loading
    /// it. Each produce request carries it.
    pub(super) marker: &'a str,
    pub(super) topic: &'a Topic,
    /// The topic's id in the target.
    pub(super) target_id: TopicId,
    /// The partition's index.
    pub(super) index: i32,
    /// Whether the target supports the idempotency keys of HTTP writes, so that batches may keep
    /// them.
    pub(super) keeps_keys: bool,
}

impl Loader<'_> {
    /// Sends the saved batches from `restored`, the target's log end offset, on. Then sets the log
    /// start offset.
    pub(super) async fn run(
        self,
        store: &Store,
        partition: &Partition,
        restored: Offset,
    ) -> Result<LoadStats, Error> {
        let mut loaded = LoadStats::default();
        let mut rewriter = Rewriter::new(partition.start, restored).keeping_keys(self.keeps_keys);
        // The backup's record files (chunks) are read even if the target has their batches already,
        // to find the transactions that they leave open.
        for chunk in &partition.chunks {
            let mut reader = ChunkReader::open(store, self.topic.id, self.index, chunk).await?;
            while let Some(batches) = reader.next_batches().await? {
                loaded.sent_bytes += self.push(&mut rewriter, &batches).await?;
                self.session.meter.advance(batches.len() as u64, batches.len() as u64);
            }
            // The loop above never waits while it skips restored batches, so other tasks get a turn
            // here.
            tokio::task::yield_now().await;
        }
        loaded.aborted_transactions = rewriter.finish(partition.end);
        loaded.sent_bytes += self.send(rewriter.take()).await?;
        self.set_start(partition.start).await?;
        Ok(loaded)
    }

    /// Adds verified batches to `rewriter`, and sends each request that they fill. Returns the
    /// bytes sent.
    pub(super) async fn push(
        &self,
        rewriter: &mut Rewriter,
        batches: &[u8],
    ) -> Result<u64, purlin_client_core::Error> {
        let mut rest = batches;
        let mut sent_bytes = 0;
        loop {
            rest = rewriter.push_within(rest, self.session.request_bytes());
            if rest.is_empty() {
                return Ok(sent_bytes);
            }
            sent_bytes += self.send(rewriter.take()).await?;
        }
    }

    /// Raises the partition's log start offset to `start`, with retries.
    pub(super) async fn set_start(&self, start: Offset) -> Result<(), purlin_client_core::Error> {
        if start > Offset::ZERO {
            let raise = async || self.raise_start(start).await;
            self.session.retrying(Some(&[&self.topic.name]), raise).await?;
        }
        Ok(())
    }

    fn operation_name(&self) -> String {
        format!("restoring {}-{}", self.topic.name, self.index)
    }

    /// Produces the batches, in several requests if one is too large. Returns their size once they
    /// are committed.
    pub(super) async fn send(&self, batches: Vec<u8>) -> Result<u64, purlin_client_core::Error> {
        let bytes = batches.len();
        let mut parts = vec![Bytes::from(batches)];
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let Err(error) = self.produce(part.clone(), None).await else { continue };
            // A request that the broker refuses as too large is split in half, because the broker
            // limits how many segments one request may create. The other code of
            // `WriteOutcome::TooLarge` concerns a single batch, which a restore never divides.
            let sizes: Vec<usize> =
                BatchIter::new(&part).flatten().map(|(_, batch)| batch.len()).collect();
            if error.code() != Some(ErrorCode::RecordListTooLarge) || sizes.len() < 2 {
                return Err(error);
            }
            let second_half = part.split_off(sizes[..sizes.len() / 2].iter().sum());
            parts.extend([second_half, part]);
        }
        self.session.throttle(bytes).await;
        Ok(bytes as u64)
    }

    /// For a restore from tiered storage: asks the partition's leader to serve the offsets below
    /// the attachment's end from the objects that the source cluster uploaded, instead of copying
    /// them.
    pub(super) async fn attach(
        &self,
        attachment: &Attachment,
    ) -> Result<(), purlin_client_core::Error> {
        self.produce(Bytes::new(), Some(attachment)).await
    }

    async fn produce(
        &self,
        batches: Bytes,
        attachment: Option<&Attachment>,
    ) -> Result<(), purlin_client_core::Error> {
        let id = self.target_id;
        let index = self.index;
        let mut request =
            writer::single_partition_request("", id, index, batches, BROKER_TIMEOUT_MS);
        request.unknown_tagged_fields.push(RESTORE_TAG, Bytes::from(self.marker.to_owned()));
        if let Some(attachment) = attachment {
            request.unknown_tagged_fields.push(ATTACH_TAG, requests::json(attachment));
        }
        let produce = async || {
            let (node, _) = self.session.leader(&self.topic.name, self.index)?;
            let response = self.session.call(node, &request).await?;
            let result =
                writer::results(&response).next().ok_or_else(|| omitted(self.operation_name()))?;
            match result.outcome() {
                WriteOutcome::Written { .. } => Ok(()),
                _ => Err(purlin_client_core::Error::refused(
                    self.operation_name(),
                    result.code(),
                    result.batch_message(),
                )),
            }
        };
        self.session.retrying_if(writer::is_transient, Some(&[&self.topic.name]), produce).await
    }

    /// Makes one attempt to raise the log start offset, by a DeleteRecords request.
    async fn raise_start(&self, offset: Offset) -> Result<(), purlin_client_core::Error> {
        let before = [(self.index, offset)];
        let request = requests::delete_records(&self.topic.name, &before, BROKER_TIMEOUT_MS);
        let (node, _) = self.session.leader(&self.topic.name, self.index)?;
        let response = self.session.call(node, &request).await?;
        let row = response.topics.first().and_then(|topic| topic.partitions.first());
        check(row.ok_or_else(|| omitted(self.operation_name()))?.error_code, None, || {
            self.operation_name()
        })
    }
}
