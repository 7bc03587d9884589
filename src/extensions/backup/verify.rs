//! Checks a backup's snapshots by reading every byte of their *chunks*, the files with the records.

use super::chunk::ChunkReader;
use super::error::listed;
use super::format::{Partition, Snapshot, Summary, Topic};
use super::{Error, Meter, Store};
use purlin_client_core::bulk::concurrently;
use purlin_settings::topic::CLEANUP_POLICY;
use std::collections::HashSet;
use std::path::PathBuf;

/// Reads the snapshot's chunks, and adds their paths to `verified`. Snapshots share chunks, so a
/// chunk that is already in `verified` is skipped.
pub(super) async fn verify_snapshot(
    store: &Store,
    snapshot: &Snapshot,
    meter: &Meter<'_>,
    verified: &mut HashSet<PathBuf>,
) -> Result<(), Error> {
    meter.begin("verifying", snapshot.summary().bytes);
    let chunks = snapshot.partitions().flat_map(|(topic, index, partition)| {
        partition.chunks.iter().map(move |chunk| (topic.id, index, chunk))
    });
    let jobs = chunks.map(|(topic, index, chunk)| {
        let is_new = verified.insert(store.chunk_path(topic, index, chunk));
        async move {
            if !is_new {
                meter.advance(chunk.bytes, 0);
                return Ok(());
            }
            let mut reader = ChunkReader::open(store, topic, index, chunk).await?;
            while let Some(batches) = reader.next_batches().await? {
                meter.advance(batches.len() as u64, batches.len() as u64);
            }
            Ok(())
        }
    });
    concurrently(jobs).await.map(drop)
}

/// Warns of compacted topics that may lack keys. While a snapshot is taken, compaction can remove a
/// record in favour of a newer one beyond the snapshot's end offset. A snapshot has *caught up* if
/// it read on and saved those newer records, which the release at commit 1691147 did not do.
pub(super) fn warn_unless_caught_up(snapshot: &Snapshot, meter: &Meter<'_>) {
    let is_at_risk = |topic: &&Topic| {
        let has_gaps = |partition: &Partition| {
            let records: u64 = partition.chunks.iter().map(|chunk| chunk.records).sum();
            records < partition.end.since(partition.start).unsigned_abs()
        };
        topic.configs.get(CLEANUP_POLICY.name).is_some_and(|policy| policy.contains("compact"))
            && topic.partitions.iter().any(has_gaps)
    };
    let topics = snapshot.topics.iter().filter(is_at_risk);
    let names: Vec<&str> = topics.map(|topic| topic.name.as_str()).collect();
    if !snapshot.caught_up && !names.is_empty() {
        meter.warn(format!(
            "snapshot {} did not catch up with compaction, so it lacks any keys that were updated \
             and compacted while it was taken: {}",
            snapshot.number,
            listed(&names)
        ));
    }
}

/// Warns if a run after the newest snapshot did not finish.
pub(super) async fn warn_of_pending(store: &Store, meter: &Meter<'_>) {
    if let Ok(index) = store.index().await
        && let Some(pending) = store.pending(&index).await
    {
        meter.warn(format!("snapshot {} is incomplete, and was ignored", pending.number));
    }
}

/// Checks one snapshot, or all of them, oldest first. Needs no cluster.
pub async fn verify(
    store: &Store,
    number: Option<u32>,
    meter: &Meter<'_>,
) -> Result<Vec<Summary>, Error> {
    let selected = store.select(number).await?.number;
    let numbers = match number {
        Some(_) => vec![selected],
        None => store.index().await?.snapshots.iter().map(|entry| entry.number).collect(),
    };
    warn_of_pending(store, meter).await;
    let mut verified = HashSet::new();
    let mut summaries = Vec::new();
    for number in numbers {
        let snapshot = store.select(Some(number)).await?;
        verify_snapshot(store, &snapshot, meter, &mut verified).await?;
        warn_unless_caught_up(&snapshot, meter);
        summaries.push(snapshot.summary());
    }
    Ok(summaries)
}
