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

use crate::types::tier::Attachment;
use crate::types::{Offset, PartitionIndex};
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
        let mut sent_bytes = self.copy(loader, extent, &mut rewriter).await?;
        rewriter.fill(end);
        for (one, time) in &extent.markers {
            let kind = if one.is_aborted { ControlKind::Abort } else { ControlKind::Commit };
            rewriter.mark(one.producer_id, one.producer_epoch, kind, *time);
        }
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

    /// Returns the bytes that it has sent.
    async fn copy(
        &self,
        loader: &Loader<'_>,
        extent: &Extent,
        rewriter: &mut Rewriter,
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
                    if rewriter.buffered() + batch.len() > loader.session.request_bytes() {
                        sent_bytes += loader.send(rewriter.take()).await?;
                    }
                    rewriter.push(&header, batch);
                    next = header.next_offset();
                }
            }
        }
        Ok(sent_bytes)
    }
}

/// Markers that an earlier run wrote for a lower end could end the wrong transactions.
async fn check_markers_begin_at(loader: &Loader<'_>, end: Offset) -> Result<(), Error> {
    let topic = Topic { id: loader.target_id, ..loader.topic.clone() };
    let mut log = Source::new(loader.session, &topic, loader.index);
    if let Fetched::Batches(batches) = log.fetch(None, Some(end.plus(-1)), 1).await?
        && let Ok(last) = BatchHeader::parse(&batches.bytes)
        && !last.is_control()
        && last.next_offset() == end
    {
        return Ok(());
    }
    Err(Error::refused(
        format!("{}-{} has changed in the source since the last run", topic.name, loader.index),
        format!("purlin topic delete {}, in the target; then run this command again", topic.name),
    ))
}
