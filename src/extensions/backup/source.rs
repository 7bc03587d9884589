//! Fetches one partition's batches for a backup, across leader changes. The *saved* batches are
//! those that the backup already has.

use super::Session;
use super::format::Topic;
use bytes::Bytes;
use purlin_admin_api::tags::HORIZON_TAG;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::bounds::Horizon;
use purlin_base::types::restore::may_be_same_topic;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_client_core::Error;
use purlin_client_core::bulk::{Bound, check, offset_of, omitted};
use purlin_client_core::reader::{self, PartitionStatus};

/// Consecutive metadata responses without a topic after which it counts as deleted.
const TOPIC_MISSES_MAX: u32 = 3;
/// How long a fetch waits for the broker to download remote records, before it is repeated.
const COLD_FETCH_WAIT_MS: i32 = 500;

/// The leader epoch of the last saved batch, and the offset after it.
pub(super) type Tail = (LeaderEpoch, Offset);

/// The batches of one response.
#[derive(Debug)]
pub(super) struct Batches {
    /// At least one batch. The last may be cut short.
    pub(super) bytes: Bytes,
    /// The epoch of the leader that served them.
    pub(super) epoch: LeaderEpoch,
    pub(super) high_watermark: Offset,
}

/// How far a partition has advanced.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogState {
    pub(super) high_watermark: Offset,
    /// The offset below which compaction may have removed tombstones or transaction markers. Older
    /// clusters report none.
    pub(super) horizon: Option<Offset>,
}

/// What the leader has at an offset.
#[derive(Debug)]
pub(super) enum FetchOutcome {
    Batches(Batches),
    /// The caller gave no offset to fetch from, and the saved batches match the log.
    Unchanged,
    /// The log no longer continues the saved batches: it lost committed records.
    Diverged,
    /// The offset is outside of the log, which starts at the offset in this variant.
    OutOfRange(Offset),
    /// The topic was deleted.
    Deleted,
}

/// One partition of the source cluster.
pub(super) struct Source<'a> {
    /// The backup's connection to the source cluster.
    session: &'a Session<'a>,
    topic: &'a Topic,
    index: i32,
    /// The epoch of the leader whose log is known to continue the saved batches.
    validated: Option<LeaderEpoch>,
    /// The number of metadata responses in a row that have lacked the topic.
    misses: u32,
}

impl<'a> Source<'a> {
    pub(super) fn new(session: &'a Session<'a>, topic: &'a Topic, index: i32) -> Self {
        Self { session, topic, index, validated: None, misses: 0 }
    }

    /// Fetches from `offset`, if one is given. After each leader change, it first checks that the
    /// new leader's log still has the saved batches up to `tail` (KIP-320).
    pub(super) async fn fetch(
        &mut self,
        tail: Option<Tail>,
        offset: Option<Offset>,
        max_bytes: usize,
    ) -> Result<FetchOutcome, Error> {
        let session = self.session;
        let name = self.topic.name.as_str();
        loop {
            let fetch = async || self.try_fetch(tail, offset, max_bytes).await;
            let fetched = session.retrying_if(reader::is_transient, Some(&[name]), fetch).await?;
            if let Some(fetched) = fetched {
                return Ok(fetched);
            }
        }
    }

    /// Reads the partition's high watermark and compaction horizon. `None` if the topic was
    /// deleted.
    pub(super) async fn latest(&mut self) -> Result<Option<LogState>, Error> {
        let session = self.session;
        let name = self.topic.name.as_str();
        session
            .retrying_if(reader::is_transient, Some(&[name]), async || self.try_latest().await)
            .await
    }

    async fn try_latest(&mut self) -> Result<Option<LogState>, Error> {
        let name = self.topic.name.as_str();
        if self.is_deleted()? {
            return Ok(None);
        }
        let rows = self.session.offset_rows([(name, self.index)], Bound::HighWatermark).await?;
        let row = rows.into_values().next().ok_or_else(|| omitted(self.operation_name()))?;
        // The metadata is refreshed to check the topic's id. ListOffsets identifies a topic by
        // name, so the response may be for a recreated topic.
        self.session.cluster.refresh(Some(&[name])).await?;
        let horizon = row.unknown_tagged_fields.get(HORIZON_TAG);
        let horizon =
            horizon.and_then(|bytes| Horizon::decode(bytes)).map(|horizon| horizon.offset);
        Ok((!self.is_deleted()?).then_some(LogState { high_watermark: row.offset, horizon }))
    }

    /// Whether the topic was deleted. Fails, so that the caller retries, until the topic is missing
    /// from `TOPIC_MISSES_MAX` metadata responses in a row.
    fn is_deleted(&mut self) -> Result<bool, Error> {
        let current = self.session.cluster.topic(&self.topic.name);
        let exists =
            current.is_some_and(|current| may_be_same_topic(current.id, self.topic.source_id()));
        self.misses = if exists { 0 } else { self.misses + 1 };
        if exists || self.misses >= TOPIC_MISSES_MAX {
            return Ok(!exists);
        }
        Err(Error::refused(self.operation_name(), ErrorCode::UnknownTopicId, None))
    }

    /// Describes the read for an error message.
    fn operation_name(&self) -> String {
        format!("reading {}-{}", self.topic.name, self.index)
    }

    /// Makes one attempt to fetch. Returns `None` if a quota has withheld the records.
    async fn try_fetch(
        &mut self,
        tail: Option<Tail>,
        offset: Option<Offset>,
        max_bytes: usize,
    ) -> Result<Option<FetchOutcome>, Error> {
        let name = self.topic.name.as_str();
        if self.is_deleted()? {
            return Ok(Some(FetchOutcome::Deleted));
        }
        let (node, epoch) = self.session.leader(name, self.index)?;
        if let Some(tail) = tail.filter(|_| self.validated != Some(epoch))
            && !self.continues(node, epoch, tail).await?
        {
            return Ok(Some(FetchOutcome::Diverged));
        }
        self.validated = Some(epoch);
        match offset {
            Some(offset) => self.read(node, epoch, offset, max_bytes).await,
            None => Ok(Some(FetchOutcome::Unchanged)),
        }
    }

    /// Whether the leader's log still has the saved batches up to `tail`.
    async fn continues(&self, node: NodeId, epoch: LeaderEpoch, tail: Tail) -> Result<bool, Error> {
        let (tail_epoch, tail_end) = tail;
        let row = reader::epoch_row(self.index, epoch, tail_epoch);
        let request = reader::epoch_end_request([(self.topic.name.as_str(), vec![row])]);
        let response = self.session.call(node, &request).await?;
        let (_, _, end) =
            reader::epoch_ends(&response).next().ok_or_else(|| omitted(self.operation_name()))?;
        let end = end.map_err(|code| Error::refused(self.operation_name(), code, None))?;
        Ok(end.confirms(tail_epoch, tail_end))
    }

    async fn read(
        &self,
        node: NodeId,
        epoch: LeaderEpoch,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Option<FetchOutcome>, Error> {
        let row = reader::fetch_row(self.index, epoch, offset, max_bytes);
        let rows = [(&*self.topic.name, self.topic.source_id(), row)];
        let request = reader::copier_fetch_request(rows, COLD_FETCH_WAIT_MS, max_bytes);
        let fetch = self
            .session
            .quota
            .fetch(&self.session.cluster, node, request, || self.operation_name());
        let Some(row) = fetch.await? else { return Ok(None) };
        if PartitionStatus::of(&row) == PartitionStatus::OutOfRange {
            let name = self.topic.name.as_str();
            let starts = self.session.offsets([(name, self.index)], Bound::Start).await?;
            return offset_of(&starts, name, self.index)
                .map(|start| Some(FetchOutcome::OutOfRange(start)));
        }
        check(row.error_code, None, || self.operation_name())?;
        // An empty response is not a gap: a new leader's high watermark may lag, or the broker may
        // still be downloading the records.
        let high_watermark = row.high_watermark;
        let batches = row.records.filter(|bytes| !bytes.is_empty());
        batches
            .map(|bytes| Some(FetchOutcome::Batches(Batches { bytes, epoch, high_watermark })))
            .ok_or_else(|| {
                Error::refused(self.operation_name(), ErrorCode::OffsetNotAvailable, None)
            })
    }
}
