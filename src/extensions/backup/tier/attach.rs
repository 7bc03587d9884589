//! Loads the partitions of a restore from the bucket of the source cluster's tiered storage.
//!
//! *Attaching* a partition makes the target cluster serve its records from the source's objects. A
//! restore first sends empty batches as placeholders for the attached offsets. Some of them carry
//! the idempotency keys that have not expired. It then sends the records that must be copied, and
//! the missing transaction markers. A last request replaces the placeholders with the source's
//! objects.
//!
//! An *extent* says which offsets of a partition are attached and which are copied. A *block* is an
//! object with record batches, and a partition's *manifest* lists its blocks.

use super::contents::Contents;
use super::extent::Extent;
use crate::format::{Partition, Summary, Topic};
use crate::load::{LoadStats, Loader};
use crate::origin::Origin;
use crate::source::{FetchOutcome, Source};
use crate::{Error, Meter};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchHeader, BatchIter, ControlKind};
use purlin_base::types::idempotency::CLOCK_SLACK_MS;
use purlin_base::types::tier::Attachment;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TimestampMs};
use purlin_client_core::bulk::{Resource, described};
use purlin_client_core::requests::none_if;
use purlin_records::copying::{Rewriter, overlapping};
use purlin_remote::{Home, Objects, UnfinishedTransaction};
use purlin_settings::broker::HTTP_IDEMPOTENCY_MS;
use std::collections::BTreeSet;
use std::ops::Range;

/// The partitions to attach.
pub(super) struct Attachments<'a> {
    /// What the restore found in the bucket, with the extent of each partition.
    pub(super) contents: &'a Contents<'a>,
    /// The partitions that an earlier run has attached.
    pub(super) attached: BTreeSet<PartitionId>,
}

impl Origin for Attachments<'_> {
    /// Returns the first offset and the latest timestamp of each entry in the partition's manifest,
    /// and of each block that is copied.
    fn pieces(&self, topic: &Topic, index: PartitionIndex) -> Vec<(Offset, TimestampMs)> {
        let uploaded = self.contents.partitions.get(&PartitionId::new(topic.id, index)).into_iter();
        let copied = self.contents.extents.get(&PartitionId::new(topic.id, index)).into_iter();
        let entries = uploaded.flat_map(|uploaded| uploaded.manifest.entries());
        let entries = entries.chain(copied.flat_map(Extent::copied_blocks));
        entries.map(|entry| (entry.start, entry.max_timestamp)).collect()
    }

    fn begin_loading(&self, meter: &Meter<'_>, summary: &Summary) {
        meter.begin("attaching", summary.partitions as u64);
    }

    async fn load_partition(
        &self,
        loader: Loader<'_>,
        _partition: &Partition,
        restored: Offset,
    ) -> Result<LoadStats, Error> {
        self.attach_partition(&loader, restored)
            .await
            .inspect(|_| loader.session.meter.advance(1, 0))
    }
}

impl Attachments<'_> {
    /// Attaches one partition. `restored` is the end of the target's log.
    async fn attach_partition(
        &self,
        loader: &Loader<'_>,
        restored: Offset,
    ) -> Result<LoadStats, Error> {
        let Contents { url, cluster, extents, .. } = self.contents;
        let partition_id = PartitionId::new(loader.topic.id, PartitionIndex(loader.index));
        let Some(extent) = extents
            .get(&partition_id)
            .filter(|extent| extent.end > Offset::ZERO && !self.attached.contains(&partition_id))
        else {
            return Ok(LoadStats::default());
        };
        let Extent { start, attached, end, .. } = *extent;
        if restored > end && loader.topic.content_hash.is_none() {
            check_markers_begin_at(loader, end).await?;
        }
        // The rewriter builds the batches to send. Its `fill` pads the log with empty batches.
        let mut rewriter = Rewriter::attaching(restored, attached).keeping_keys(loader.keeps_keys);
        // The source may have uploaded more records since an earlier run copied this partition.
        // That run may have ended the target's log with a marker of its own, which `copy_blocks`
        // then checks against the source.
        let has_grown = extent.may_grow && start < restored && restored <= end;
        let last = if has_grown { batch_before(loader, restored).await? } else { None };
        let marker = last.filter(BatchHeader::is_control);
        let mut sent_bytes = self
            .copy_idempotency_keys(loader, partition_id, start..attached, &mut rewriter)
            .await?;
        rewriter.fill(attached);
        sent_bytes += self.copy_blocks(loader, extent, &mut rewriter, marker).await?;
        rewriter.fill(end);
        append_markers(&mut rewriter, &extent.markers);
        let aborted_transactions = rewriter.finish(end);
        sent_bytes += loader.send(rewriter.take()).await?;
        if attached > Offset::ZERO {
            let url = (*url).to_owned();
            // `retired` names a manifest from before a deletion of records, which the target must
            // attach in place of the partition's newest one.
            let retired = extent.retired.map(|pointer| (pointer, start));
            loader
                .attach(&Attachment {
                    url,
                    cluster: *cluster,
                    topic: partition_id.topic_id,
                    end: attached,
                    retired,
                })
                .await?;
        }
        // The log start is set explicitly, because the start that the source last wrote to the
        // bucket may be older than its last deletion of records.
        loader.set_start(start).await?;
        Ok(LoadStats { sent_bytes, aborted_transactions })
    }

    /// Passes the unexpired idempotency keys in `offsets` on to the target, so that it recognises
    /// the retry of an HTTP write. Downloads only blocks that may have such keys. Returns the bytes
    /// sent.
    async fn copy_idempotency_keys(
        &self,
        loader: &Loader<'_>,
        partition_id: PartitionId,
        offsets: Range<Offset>,
        rewriter: &mut Rewriter,
    ) -> Result<u64, Error> {
        let Some(tier) = self.contents.partitions.get(&partition_id) else { return Ok(0) };
        let offsets = offsets.start.max(rewriter.end())..offsets.end;
        let spans = |since| {
            let spans = tier.manifest.keys_since(since);
            let spans = spans.map(|span| span.start.max(offsets.start)..span.end.min(offsets.end));
            Vec::from_iter(spans.filter(|span| !span.is_empty()))
        };
        if !loader.keeps_keys || spans(TimestampMs::NONE).is_empty() {
            return Ok(0);
        }
        let age_max = idempotency_key_lifetime_ms(loader).await?.saturating_add(CLOCK_SLACK_MS);
        let home = Home::new(tier.head.pointer.cluster, partition_id.topic_id);
        let objects =
            Objects { store: self.contents.store, home: &home, index: partition_id.partition };
        let mut sent_bytes = 0;
        for span in spans(TimestampMs(SystemClock.now().0.saturating_sub(age_max))) {
            let listing = objects.within(tier.manifest.entries(), span).await;
            for block in &self.empty_if_lost(listing)?.blocks {
                let batches = self.empty_if_lost(objects.batches(block).await)?;
                // A manifest may use only a part of a block.
                let end = block.end.min(offsets.end);
                for (header, _) in BatchIter::new(&batches).flatten() {
                    if header.base_offset >= block.start && header.next_offset() <= end {
                        rewriter.push_key(&header);
                    }
                }
                if rewriter.buffered() > loader.session.request_bytes() / 2 {
                    sent_bytes += loader.send(rewriter.take()).await?;
                }
            }
        }
        Ok(sent_bytes)
    }

    /// Treats an object that the bucket has lost as empty. Its idempotency keys are not needed: its
    /// records are gone, so a producer's retry must be stored and not dropped as a duplicate.
    fn empty_if_lost<T: Default>(
        &self,
        result: Result<T, purlin_remote::Error>,
    ) -> Result<T, Error> {
        result.or_else(|error| {
            if error.is_loss() { Ok(T::default()) } else { Err(self.bucket_error(error)) }
        })
    }

    fn bucket_error(&self, error: purlin_remote::Error) -> Error {
        Error::io(self.contents.url.as_ref())(std::io::Error::other(error))
    }

    /// Copies the extent's blocks, and returns the bytes sent.
    ///
    /// `marker` is the transaction marker at the end of the target's log, if there is one. An
    /// earlier run of the restore may have added it to end an open transaction. The copy therefore
    /// fails unless the source has the same marker.
    async fn copy_blocks(
        &self,
        loader: &Loader<'_>,
        extent: &Extent,
        rewriter: &mut Rewriter,
        mut marker: Option<BatchHeader>,
    ) -> Result<u64, Error> {
        let mut next = extent.start.max(extent.attached);
        let mut sent_bytes = 0;
        for blocks in &extent.copied {
            for block in &blocks.entries {
                let batches = blocks
                    .objects()
                    .batches(block)
                    .await
                    .map_err(|error| self.bucket_error(error))?;
                // A manifest may use only a part of a block.
                let used = next.max(block.start)..block.end.min(extent.end);
                let (batches, Some(end)) = overlapping(&batches, used) else { continue };
                if let Some(marker) = marker.take_if(|marker| marker.base_offset < end)
                    && !extent.gaps.iter().any(|gap| gap.contains(&marker.base_offset))
                    && !BatchHeader::parse(overlapping(batches, marker.base_offset..end).0)
                        .is_ok_and(|header| {
                            header.is_control() && header.max_timestamp == marker.max_timestamp
                        })
                {
                    return Err(source_changed_error(loader));
                }
                sent_bytes += loader.push(rewriter, batches).await?;
                next = end;
            }
            // A gap is a range of offsets that the bucket lacks. Open transactions are ended before
            // it, because their markers may have been in it. Otherwise the marker of the same
            // producer's next transaction would commit or abort them too.
            let end = blocks.entries.last().map(|block| block.end);
            if let Some(gap) = extent.gaps.iter().find(|gap| Some(gap.start) == end)
                && gap.end.since(gap.start)
                    >= (blocks.markers.len() + rewriter.open_transactions()) as i64
            {
                rewriter.fill(gap.start);
                append_markers(rewriter, &blocks.markers);
                rewriter.finish(gap.start);
            }
        }
        Ok(sent_bytes)
    }
}

/// How long the partition's leader in the target keeps idempotency keys, or the default if the user
/// may not read that setting.
async fn idempotency_key_lifetime_ms(loader: &Loader<'_>) -> Result<i64, Error> {
    let session = loader.session;
    let topic = &loader.topic.name;
    let name = HTTP_IDEMPOTENCY_MS.name;
    let describe = async || {
        let (node, _) = session.leader(topic, loader.index)?;
        let request = Resource::Cluster.request(&[&node.to_string()], Some(&[name]));
        described(Resource::Cluster, session.call(node, &request).await?)
    };
    let by_broker = session.retrying(Some(&[topic]), describe).await;
    let by_broker = none_if(ErrorCode::ClusterAuthorizationFailed, by_broker)?.unwrap_or_default();
    let value = by_broker.values().find_map(|configs| configs.effective.get(name)?.parse().ok());
    Ok(value.unwrap_or_else(|| HTTP_IDEMPOTENCY_MS.default()))
}

/// Adds a commit or abort marker for each transaction, with the given timestamp.
fn append_markers(rewriter: &mut Rewriter, markers: &[(UnfinishedTransaction, TimestampMs)]) {
    for (transaction, time) in markers {
        let kind = if transaction.is_aborted { ControlKind::Abort } else { ControlKind::Commit };
        rewriter.mark(transaction.producer_id, transaction.producer_epoch, kind, *time);
    }
}

/// Fetches the header of the target's batch that contains the offset `end - 1`.
async fn batch_before(loader: &Loader<'_>, end: Offset) -> Result<Option<BatchHeader>, Error> {
    let topic = Topic { id: loader.target_id, ..loader.topic.clone() };
    let mut log = Source::new(loader.session, &topic, loader.index);
    Ok(match log.fetch(None, Some(end.plus(-1)), 1).await? {
        FetchOutcome::Batches(batches) => BatchHeader::parse(&batches.bytes).ok(),
        _ => None,
    })
}

/// Fails unless the transaction markers that an earlier run added to the target's log begin exactly
/// at `end`. Markers that an earlier run wrote for a lower end could end the wrong transactions.
async fn check_markers_begin_at(loader: &Loader<'_>, end: Offset) -> Result<(), Error> {
    let last = batch_before(loader, end).await?;
    let fits = last.is_some_and(|header| !header.is_control() && header.next_offset() == end);
    if fits { Ok(()) } else { Err(source_changed_error(loader)) }
}

fn source_changed_error(loader: &Loader<'_>) -> Error {
    let name = &loader.topic.name;
    Error::refused(
        format!("{name}-{} has changed in the source since the last run", loader.index),
        format!("purlin topic delete {name}, in the target; then run this command again"),
    )
}
