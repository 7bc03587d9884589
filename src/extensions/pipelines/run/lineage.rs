//! Carries a sink's offsets over to topics that were restored from a backup.
//!
//! A restored topic has a new id. Its *ancestor* is the topic that was backed up, and both have the
//! same records up to the end of the backup. Beyond that end, equal offsets mean different records.

use super::forks::{READ_AGAIN, accept_unproven};
use crate::connector::{Advance, Partition, Sink};
use crate::error::Error;
use crate::pipeline::TopicSource;
use crate::topics;
use purlin_base::types::restore::Ancestor;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::Cluster;
use std::collections::BTreeMap;

/// The ancestors of the source topics, nearest first.
pub(super) struct Lineage(BTreeMap<String, Vec<Ancestor>>);

/// An ancestor's partition. As the sink reads the restored topic, the sink's offset for the
/// ancestor is advanced too, up to `end`. A second restore of the same backup creates yet another
/// topic id with the same ancestor. The sink then resumes from the ancestor's offset, and so does
/// not read those records again.
pub(super) struct AncestorPartition {
    partition: Partition,
    /// The sink's stored offset for the ancestor's partition.
    stored: Option<Offset>,
    /// The offset up to which the restored partition has the ancestor's records.
    end: Offset,
}

impl AncestorPartition {
    /// Returns the ancestor's offset update for when the restored topic is read up to `to`.
    pub(super) fn advance(&self, to: Offset) -> Option<Advance> {
        let to = to.min(self.end);
        let partition = self.partition.clone();
        (Some(to) > self.stored).then_some(Advance {
            partition,
            from: self.stored,
            to,
            basis: None,
        })
    }

    /// Records that the update from `advance` was committed.
    pub(super) fn advanced(&mut self, to: Offset) {
        self.stored = self.stored.max(Some(to.min(self.end)));
    }
}

impl Lineage {
    /// Loads the ancestors of those topics for which the sink may have offsets under another id.
    pub(super) async fn load(
        cluster: &Cluster,
        sink: &mut dyn Sink,
        topics: &BTreeMap<String, TopicId>,
    ) -> Result<Self, Error> {
        let stored = sink.topics().await?;
        let mut lineage = BTreeMap::new();
        for (name, id) in topics {
            let has_former = stored.iter().any(|(old, old_name)| {
                !topics.values().any(|id| id == old)
                    && old_name.as_ref().is_none_or(|old_name| old_name == name)
            });
            if !has_former {
                continue;
            }
            let is_new = !stored.contains_key(id);
            let ancestors = match topics::ancestors(cluster, name).await? {
                Some(ancestors) => ancestors,
                None if is_new => {
                    return Err(Error::Fatal(format!(
                        "cannot tell whether topic {name} is new or was restored from a backup; \
                         allow DescribeConfigs on it"
                    )));
                }
                None => Vec::new(),
            };
            if is_new && !ancestors.iter().any(|ancestor| stored.contains_key(&ancestor.id)) {
                purlin_base::warn!(
                    "the sink's offsets are not for this topic {name}; reading it from its start"
                );
            }
            lineage.insert(name.clone(), ancestors);
        }
        Ok(Self(lineage))
    }

    /// Returns how far the sink has read the records of `partition` under any topic id, and the
    /// ancestors' partitions. `own_offset` is the sink's offset under the current id.
    pub(super) async fn resume(
        &self,
        sink: &mut dyn Sink,
        source: &TopicSource,
        partition: &Partition,
        own_offset: Option<Offset>,
    ) -> Result<(Option<Offset>, Vec<AncestorPartition>), Error> {
        let Partition { topic, index, .. } = partition;
        let mut next = own_offset;
        let mut ancestor_partitions = Vec::new();
        let mut end = Offset(i64::MAX);
        for ancestor in self.0.get(&**topic).into_iter().flatten() {
            let partition = Partition { topic_id: ancestor.id, ..partition.clone() };
            let stored = sink.bookmark(&partition).await?.map(|bookmark| bookmark.offset);
            // `ends` has the backup's end offset for each partition. It is empty if they are
            // unknown.
            if ancestor.ends.is_empty() {
                if let (None, Some(stored)) = (next, stored) {
                    let reason = format!(
                        "{topic}-{index} was restored from a backup whose end is unknown; if the \
                         sink was ahead of it, new records before offset {stored} are skipped"
                    );
                    accept_unproven(source, &reason, READ_AGAIN)?;
                    next = Some(stored.min(end));
                }
                break;
            }
            // A partition that the backup lacks shares no records with the ancestor.
            end = end.min(ancestor.ends.get(*index as usize).copied().unwrap_or(Offset::ZERO));
            if let Some(stored) = stored.filter(|stored| next.is_none() && *stored > end) {
                purlin_base::warn!(
                    "{topic}-{index} was restored up to offset {end}, but the sink had read to \
                     {stored}; continuing at {end}, so records that are produced again are repeated"
                );
            }
            if end == Offset::ZERO {
                break;
            }
            next = next.max(stored.map(|stored| stored.min(end)));
            ancestor_partitions.push(AncestorPartition { partition, stored, end });
        }
        Ok((next, ancestor_partitions))
    }
}
