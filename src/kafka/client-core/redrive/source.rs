//! Finds the original record for each of a share group's dead letters, and decides whether a
//! redrive should send it back to its source partition. A letter has the record's position, and may
//! have a copy of it.

use super::letters::Letter;
use super::log::{Log, StoredRecord};
use super::{SkipReason, SourceRights};
use crate::admin::Resource;
use crate::consumer::Isolation;
use crate::partition::TopicPartition;
use crate::{Admin, Cluster, Error, bulk};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_base::types::restore::{Ancestor, LINEAGE_CONFIG};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;
use std::sync::Arc;

/// The most record keys that are remembered from one chunk of letters to the next. With more, the
/// source's log is read again for each chunk.
const KEYS_MAX: usize = 1_000_000;

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// Whether the topic was restored from a backup of the letter's source topic, and that backup
/// included the letter's offset. `ancestors` are the topics that it was restored from.
fn is_restored_from_letter_source(ancestors: &[Ancestor], letter: &Letter) -> bool {
    let (_, partition) = letter.source;
    let has_offset = |ancestor: &&Ancestor| {
        let end = usize::try_from(partition).ok().and_then(|index| ancestor.ends.get(index));
        ancestor.ends.is_empty() || end.is_some_and(|end| letter.source_offset < *end)
    };
    ancestors
        .iter()
        .take_while(has_offset)
        .any(|ancestor| letter.source_id == Some(ancestor.id.to_string()))
}

/// The last record of each key in a part of a log: its offset, and whether it is a tombstone.
#[derive(Default)]
struct LatestByKey {
    /// The part of the log that has been read.
    offsets: Option<Range<Offset>>,
    /// The last record's offset and whether it is a tombstone, by the hash of its key.
    by_key: BTreeMap<u64, (Offset, bool)>,
}

/// The source topics, as one run of the redrive command sees them.
pub(super) struct Sources {
    cluster: Arc<Cluster>,
    /// Whether to send records even if they are uncommitted, or superseded by a later record of
    /// their key.
    is_forced: bool,
    /// What has been read of each source partition, to find superseded records.
    latest: BTreeMap<TopicPartition, LatestByKey>,
}

impl Sources {
    pub(super) fn new(cluster: Arc<Cluster>, is_forced: bool) -> Self {
        Self { cluster, is_forced, latest: BTreeMap::new() }
    }

    /// A config of `topic`, or `None` if it has no value or the user may not read it.
    pub(super) async fn config(&self, topic: &str, name: &str) -> Result<Option<String>, Error> {
        let admin = Admin::new(Arc::clone(&self.cluster));
        match admin.describe_configs(&Resource::Topic(topic.to_owned()), false).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
            configs => Ok(configs?
                .into_iter()
                .find(|config| config.name == name)
                .and_then(|config| config.value)),
        }
    }

    /// The topics that `topic` was restored from, nearest first.
    async fn ancestors(&self, topic: &str) -> Result<Vec<Ancestor>, Error> {
        let request = bulk::Resource::Topic.request(&[topic], Some(&[LINEAGE_CONFIG]));
        let all = bulk::described(bulk::Resource::Topic, self.cluster.ask_any(&request).await?)?;
        let lineage = all.get(topic).and_then(|configs| configs.effective.get(LINEAGE_CONFIG));
        Ok(lineage.map_or_else(Vec::new, |lineage| Ancestor::parse_all(lineage)))
    }

    /// Whether the job of each letter has been removed from `source`, by retention, compaction, a
    /// deletion of records, or the deletion of the topic. It is `None` if `rights` do not suffice.
    pub(super) async fn are_removed(
        &self,
        source: &TopicPartition,
        letters: &[&Letter],
        rights: SourceRights,
    ) -> Result<Vec<Option<bool>>, Error> {
        let topic = match self.cluster.require_topic(&source.0).await {
            Ok(topic) if topic.partition(source.1).is_some() => topic,
            Ok(_) | Err(Error::UnknownTopic { .. }) => return Ok(vec![Some(true); letters.len()]),
            Err(error) => return Err(error),
        };
        let log = Log::open(&self.cluster, source, Isolation::ReadUncommitted).await?;
        let offsets = log.offsets();
        let has_other_ids = letters.iter().any(|letter| !letter.has_source_id(topic.id));
        let ancestors = match has_other_ids && rights.may_read_configs {
            true => Some(self.ancestors(&source.0).await?),
            false => None,
        };
        let mut removed = Vec::new();
        for letter in letters {
            removed.push(if !offsets.contains(&letter.source_offset) {
                Some(true)
            } else if letter.has_source_id(topic.id) {
                Some(false)
            } else {
                ancestors.as_ref().map(|all| !is_restored_from_letter_source(all, letter))
            });
        }
        let mut in_range = BTreeSet::new();
        for (letter, is_removed) in letters.iter().zip(&removed) {
            if *is_removed == Some(false) {
                in_range.insert(letter.source_offset);
            }
        }
        if in_range.is_empty() || !self.may_be_compacted(&source.0, rights).await? {
            return Ok(removed);
        }
        // Only reading shows the gaps that compaction has left.
        let present = match rights.may_read {
            true => Some(log.find::<()>(in_range, true, drop).await?),
            false => None,
        };
        for (letter, is_removed) in letters.iter().zip(&mut removed) {
            if *is_removed == Some(false) {
                *is_removed = present.as_ref().map(|all| !all.contains_key(&letter.source_offset));
            }
        }
        Ok(removed)
    }

    /// Whether `topic` is compacted, or the user may not know.
    async fn may_be_compacted(&self, topic: &str, rights: SourceRights) -> Result<bool, Error> {
        if !rights.may_read_configs {
            return Ok(true);
        }
        let policy = self.config(topic, "cleanup.policy").await?;
        Ok(policy.is_none_or(|policy| policy.contains("compact")))
    }

    /// The record to send to `target` for each letter.
    pub(super) async fn resolve(
        &mut self,
        target: &TopicPartition,
        letters: &[Letter],
    ) -> Result<Vec<Result<StoredRecord, SkipReason>>, Error> {
        let id = self.cluster.require_topic(&target.0).await?.id;
        let has_id = |letter: &Letter| letter.has_source_id(id);
        // A letter with another topic id may still belong to this topic, because a topic gets a new
        // id when it is restored from a backup. If the topic's ancestors cannot be read, the run
        // fails, because going on would report intact records as missing.
        let ancestors = if letters.iter().all(|letter| has_id(letter) || letter.has_copy()) {
            Vec::new()
        } else {
            self.ancestors(&target.0).await?
        };
        let is_compacted = self
            .config(&target.0, "cleanup.policy")
            .await?
            .map(|policy| policy.contains("compact"));
        let mut wanted: BTreeSet<_> =
            letters.iter().map(|letter| letter.source_offset).collect_tree();
        let log = Log::open(&self.cluster, target, Isolation::ReadCommitted).await?;
        let uncommitted_log = Log::open(&self.cluster, target, Isolation::ReadUncommitted).await?;
        let mut committed = log.records(wanted.clone(), true).await?;
        // An open transaction hides all later records from a `read_committed` reader, so the
        // non-transactional ones among them are read separately.
        committed.extend(
            uncommitted_log
                .records(wanted.range(log.offsets().end..).copied().collect_tree(), false)
                .await?,
        );
        wanted.retain(|offset| !committed.contains_key(offset));
        let uncommitted = uncommitted_log.records(wanted, true).await?;
        // Each result includes an offset. A record with the same key at or after that offset
        // supersedes the result's record.
        let resolve = |letter: &Letter| {
            let offset = letter.source_offset;
            let is_same_topic =
                has_id(letter) || is_restored_from_letter_source(&ancestors, letter);
            let is_source_record = |(original, _): &&StoredRecord| {
                let is_copy =
                    (&original.key, &original.value) == (&letter.record.key, &letter.record.value);
                letter.source == *target && if letter.has_copy() { is_copy } else { is_same_topic }
            };
            let original =
                committed.get(&offset).or(uncommitted.get(&offset)).filter(is_source_record);
            let skip_reason = match original {
                Some(_) if committed.contains_key(&offset) => None,
                // The record's transaction is still open, or lies behind one that is.
                Some(_) if offset >= log.offsets().end => Some(SkipReason::Undecided),
                Some(_) => Some(SkipReason::Uncommitted),
                None if !letter.has_copy() => return Err(SkipReason::Missing),
                None if letter.was_uncommitted => Some(SkipReason::Uncommitted),
                // The record is gone from the source. If compaction may have removed it, it counts
                // as superseded without a search for a later record. That record may have been a
                // tombstone that is gone too, and the redrive would then revive a deleted key.
                None => is_compacted
                    .unwrap_or(is_same_topic && log.offsets().contains(&offset))
                    .then_some(SkipReason::Superseded),
            };
            if let Some(skip) = skip_reason.filter(|_| !self.is_forced) {
                return Err(skip);
            }
            Ok(original.map_or_else(
                || ((letter.record.clone(), letter.compression), Offset::ZERO),
                |stored| (stored.clone(), offset.next()),
            ))
        };
        let mut all: Vec<_> = letters.iter().map(resolve).collect();
        let keys: Vec<_> = all
            .iter()
            .flatten()
            .filter_map(|((record, _), from)| Some((*from, hash(record.key.as_ref()?))))
            .collect();
        if let Some(&(from, _)) =
            keys.iter().min().filter(|_| !self.is_forced && is_compacted != Some(false))
        {
            let wanted = keys.iter().map(|key| key.1).collect_tree();
            let latest =
                self.read_latest_by_key(target, [&log, &uncommitted_log], from, &wanted).await?;
            for resolved in &mut all {
                if let Ok(((record, _), from)) = resolved
                    && let Some(&(offset, is_tombstone)) =
                        record.key.as_ref().and_then(|key| latest.by_key.get(&hash(key)))
                    && offset >= *from
                    && (is_tombstone || is_compacted.is_some())
                {
                    *resolved = Err(SkipReason::Superseded);
                }
            }
        }
        Ok(all.into_iter().map(|resolved| resolved.map(|(stored, _)| stored)).collect())
    }

    /// Finds the last record of each key from `from` to the end of the log, including records of
    /// open transactions. The `wanted` key hashes are tracked even beyond `KEYS_MAX`.
    async fn read_latest_by_key(
        &mut self,
        target: &TopicPartition,
        [log, uncommitted_log]: [&Log; 2],
        from: Offset,
        wanted: &BTreeSet<u64>,
    ) -> Result<&LatestByKey, Error> {
        if self.latest.values().map(|latest| latest.by_key.len()).sum::<usize>() >= KEYS_MAX {
            self.latest.clear();
        }
        let latest = self.latest.entry(target.clone()).or_default();
        let known =
            latest.offsets.take().filter(|offsets| offsets.start <= from).unwrap_or(from..from);
        for (part, start) in [(log, known.end), (uncommitted_log, log.offsets().end)] {
            let mut consumer = part.consumer(start).await?;
            while let Some(batch) = consumer.next().await? {
                for record in batch {
                    let record = record?;
                    let key = record
                        .key
                        .as_deref()
                        .map(hash)
                        .filter(|key| latest.by_key.len() < KEYS_MAX || wanted.contains(key));
                    latest
                        .by_key
                        .extend(key.map(|key| (key, (record.offset, record.value.is_none()))));
                }
            }
        }
        latest.offsets = Some(known.start..log.offsets().end);
        Ok(latest)
    }
}
