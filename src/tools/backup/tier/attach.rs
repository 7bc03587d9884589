//! Attaching one partition: empty batches up to the uploaded end, the missing transaction markers,
//! and then the request that puts the source's records in place of the empty batches.

use super::contents::{Contents, Key, Uploaded};
use crate::backup::Error;
use crate::backup::format::Topic;
use crate::backup::load::{Loaded, Loader};
use crate::backup::rewrite::Rewriter;
use crate::backup::source::{Fetched, Source};
use crate::protocol::records::{BatchHeader, ControlKind};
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
        let Contents { url, cluster, partitions, .. } = self.contents;
        let key = (loader.topic.id, PartitionIndex(loader.index));
        let uploaded = partitions.get(&key).filter(|it| it.head.pointer.end > Offset::ZERO);
        let Some(Uploaded { head, unfinished }) =
            uploaded.filter(|_| !self.attached.contains(&key))
        else {
            return Ok(Loaded::default());
        };
        let end = head.pointer.end;
        if restored > end {
            check_markers_begin_at(loader, end).await?;
        }
        let mut rewriter = Rewriter::filled(restored, end);
        for one in unfinished {
            let kind = if one.is_aborted { ControlKind::Abort } else { ControlKind::Commit };
            rewriter.mark(one.producer_id, one.producer_epoch, kind, head.pointer.max_timestamp);
        }
        let sent_bytes = loader.send(rewriter.take()).await?;
        let url = (*url).to_owned();
        loader.attach(&Attachment { url, cluster: *cluster, topic: key.0, end }).await?;
        Ok(Loaded { sent_bytes, aborted_transactions: 0 })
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
