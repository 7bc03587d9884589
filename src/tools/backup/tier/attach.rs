//! Attaching one partition: empty batches up to the uploaded end, the missing transaction markers,
//! and then the request that puts the source's records in place of the empty batches. Records that
//! their cluster is going to delete are copied instead.

use super::contents::{Contents, Key, Uploaded};
use crate::backup::Error;
use crate::backup::format::Topic;
use crate::backup::load::{Loaded, Loader};
use crate::backup::rewrite::Rewriter;
use crate::backup::source::{Fetched, Source};
use crate::protocol::records::{BatchHeader, BatchIter, ControlKind};
use crate::remote::{Home, Objects};
use crate::types::tier::Attachment;
use crate::types::{Offset, PartitionIndex};
use std::collections::BTreeSet;

/// The partitions to attach.
pub(in crate::backup) struct Attachments<'a> {
    pub(super) contents: &'a Contents<'a>,
    /// By an earlier run.
    pub(super) attached: BTreeSet<Key>,
    pub(super) copies: bool,
}

impl Attachments<'_> {
    /// `restored` is the end of the target's log.
    pub(in crate::backup) async fn load(
        &self,
        loader: &Loader<'_>,
        restored: Offset,
    ) -> Result<Loaded, Error> {
        let Contents { url, cluster, partitions, .. } = self.contents;
        let key = (loader.topic.id, PartitionIndex(loader.index));
        let uploaded = partitions.get(&key).filter(|it| it.head.pointer.end > Offset::ZERO);
        let Some(uploaded) = uploaded.filter(|_| !self.attached.contains(&key)) else {
            return Ok(Loaded::default());
        };
        if self.copies {
            return self.copy(loader, uploaded, restored).await;
        }
        let end = uploaded.head.pointer.end;
        if restored > end {
            check_markers_begin_at(loader, end).await?;
        }
        let mut rewriter = Rewriter::filled(restored, end);
        add_markers(&mut rewriter, uploaded);
        let sent_bytes = loader.send(rewriter.take()).await?;
        let url = (*url).to_owned();
        loader.attach(&Attachment { url, cluster: *cluster, topic: key.0, end }).await?;
        Ok(Loaded { sent_bytes, aborted_transactions: 0 })
    }

    async fn copy(
        &self,
        loader: &Loader<'_>,
        uploaded: &Uploaded,
        restored: Offset,
    ) -> Result<Loaded, Error> {
        let (Contents { url, store, .. }, head) = (self.contents, &uploaded.head);
        let failed = |error| Error::io(url.as_ref())(std::io::Error::other(error));
        let home = &Home::new(head.pointer.cluster, loader.topic.id);
        let objects = Objects { store, home, index: PartitionIndex(loader.index) };
        let (mut rewriter, mut loaded) = (Rewriter::new(head.start, restored), Loaded::default());
        let mut next = head.start;
        for block in uploaded.blocks(objects).await.map_err(failed)? {
            let batches = objects.batches(&block).await.map_err(failed)?;
            for (header, batch) in BatchIter::new(&batches).flatten() {
                // A manifest may use only a part of a block.
                if header.next_offset() <= next.max(block.start) || header.base_offset >= block.end
                {
                    continue;
                }
                if rewriter.buffered() + batch.len() > loader.session.request_bytes() {
                    loaded.sent_bytes += loader.send(rewriter.take()).await?;
                }
                rewriter.push(&header, batch);
                next = header.next_offset();
            }
        }
        rewriter.fill(head.pointer.end);
        add_markers(&mut rewriter, uploaded);
        loaded.aborted_transactions = rewriter.finish(head.pointer.end);
        loaded.sent_bytes += loader.send(rewriter.take()).await?;
        loader.set_start(head.start).await?;
        Ok(loaded)
    }
}

fn add_markers(rewriter: &mut Rewriter, uploaded: &Uploaded) {
    for one in uploaded.manifest.unfinished() {
        let kind = if one.is_aborted { ControlKind::Abort } else { ControlKind::Commit };
        rewriter.mark(
            one.producer_id,
            one.producer_epoch,
            kind,
            uploaded.head.pointer.max_timestamp,
        );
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
