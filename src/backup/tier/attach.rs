//! Attaching one partition: empty batches up to the attached end, the records that are copied, the
//! missing transaction markers, and then the request that puts the source's records in place of the
//! empty batches.

use super::contents::{Contents, Key};
use super::extent::Extent;
use crate::backup::Error;
use crate::backup::format::Topic;
use crate::backup::load::{Loaded, Loader};
use crate::backup::rewrite::Rewriter;
use crate::backup::source::{Fetched, Source};
use crate::protocol::records::{BatchHeader, BatchIter, ControlKind};

use crate::remote::Unfinished;
use crate::types::tier::Attachment;
use crate::types::{Offset, PartitionIndex, TimestampMs};
use std::collections::BTreeSet;

/// The partitions to attach.
pub(in crate::backup) struct Attachments<'a> {
    pub(super) contents: &'a Contents<'a>,
    /// By an earlier run.
    pub(super) attached: BTreeSet<Key>,
}

impl Attachments<'_> {
    /// `restored` is the end of the target's log.
    pub(in crate::backup) async fn load(
        &self,
        loader: &Loader<'_>,
        restored: Offset,
    ) -> Result<Loaded, Error> {
        let Contents { url, cluster, extents, .. } = self.contents;
        let key = (loader.topic.id, PartitionIndex(loader.index));
        let Some(extent) =
            extents.get(&key).filter(|it| it.end > Offset::ZERO && !self.attached.contains(&key))
        else {
            return Ok(Loaded::default());
        };
        let Extent { start, attached, end, .. } = *extent;
        if restored > end && loader.topic.edition.is_none() {
            check_markers_begin_at(loader, end).await?;
        }
        let mut rewriter = Rewriter::filled(restored, attached);
        let has_grown = extent.may_grow && start < restored && restored <= end;
        let last = if has_grown { batch_before(loader, restored).await? } else { None };
        let marker = last.filter(BatchHeader::is_control);
        let mut sent_bytes = self.copy(loader, extent, &mut rewriter, marker).await?;
        rewriter.fill(end);
        mark(&mut rewriter, &extent.markers);
        let aborted_transactions = rewriter.finish(end);
        sent_bytes += loader.send(rewriter.take()).await?;
        if attached > Offset::ZERO {
            let (url, retired) = ((*url).to_owned(), extent.retired.map(|it| (it, start)));
            loader
                .attach(&Attachment {
                    url,
                    cluster: *cluster,
                    topic: key.0,
                    end: attached,
                    retired,
                })
                .await?;
        }
        // A head may be older than the last deletion.
        loader.set_start(start).await?;
        Ok(Loaded { sent_bytes, aborted_transactions })
    }

    /// Returns the bytes that it has sent. If the target ends with a `marker`, that must be the
    /// source's, and not one with which an earlier run ended its copy.
    async fn copy(
        &self,
        loader: &Loader<'_>,
        extent: &Extent,
        rewriter: &mut Rewriter,
        mut marker: Option<BatchHeader>,
    ) -> Result<u64, Error> {
        let failed = |error| Error::io(self.contents.url.as_ref())(std::io::Error::other(error));
        let (mut next, mut sent_bytes) = (extent.start.max(extent.attached), 0);
        for blocks in &extent.copied {
            for block in &blocks.entries {
                let batches = blocks.objects().batches(block).await.map_err(failed)?;
                for (header, batch) in BatchIter::new(&batches).flatten() {
                    // A manifest may use only a part of a block.
                    if header.next_offset() <= next.max(block.start)
                        || header.base_offset >= block.end.min(extent.end)
                    {
                        continue;
                    }
                    if let Some(marker) = marker.take_if(|it| it.base_offset < header.next_offset())
                        && !extent.gaps.iter().any(|it| it.contains(&marker.base_offset))
                        && !(header.is_control() && header.max_timestamp == marker.max_timestamp)
                    {
                        return Err(changed(loader));
                    }
                    if rewriter.buffered() + batch.len() > loader.session.request_bytes() {
                        sent_bytes += loader.send(rewriter.take()).await?;
                    }
                    rewriter.push(&header, batch);
                    next = header.next_offset();
                }
            }
            // Otherwise a later marker would decide the transactions whose markers are missing.
            let end = blocks.entries.last().map(|it| it.end);
            if let Some(gap) = extent.gaps.iter().find(|it| Some(it.start) == end)
                && gap.end.since(gap.start)
                    >= (blocks.markers.len() + rewriter.open_transactions()) as i64
            {
                rewriter.fill(gap.start);
                mark(rewriter, &blocks.markers);
                rewriter.finish(gap.start);
            }
        }
        Ok(sent_bytes)
    }
}

fn mark(rewriter: &mut Rewriter, markers: &[(Unfinished, TimestampMs)]) {
    for (one, time) in markers {
        let kind = if one.is_aborted { ControlKind::Abort } else { ControlKind::Commit };
        rewriter.mark(one.producer_id, one.producer_epoch, kind, *time);
    }
}

/// The target's batch that has the offset before `end`.
async fn batch_before(loader: &Loader<'_>, end: Offset) -> Result<Option<BatchHeader>, Error> {
    let topic = Topic { id: loader.target_id, ..loader.topic.clone() };
    let mut log = Source::new(loader.session, &topic, loader.index);
    Ok(match log.fetch(None, Some(end.plus(-1)), 1).await? {
        Fetched::Batches(batches) => BatchHeader::parse(&batches.bytes).ok(),
        _ => None,
    })
}

/// Markers that an earlier run wrote for a lower end could end the wrong transactions.
async fn check_markers_begin_at(loader: &Loader<'_>, end: Offset) -> Result<(), Error> {
    let last = batch_before(loader, end).await?;
    let fits = last.is_some_and(|it| !it.is_control() && it.next_offset() == end);
    if fits { Ok(()) } else { Err(changed(loader)) }
}

fn changed(loader: &Loader<'_>) -> Error {
    let name = &loader.topic.name;
    Error::refused(
        format!("{name}-{} has changed in the source since the last run", loader.index),
        format!("purlin topic delete {name}, in the target; then run this command again"),
    )
}
