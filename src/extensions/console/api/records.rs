//! The web console's record browser, which reads a page of records from one or several partitions.
//!
//! A page is read forward from a position or backward from one. The response has two cursors, which
//! give each partition's offset at the page's start and at its end. The next request continues from
//! one of them, so paging neither skips nor repeats a record.

mod decode;
mod merge;
mod read;
pub(super) mod search;
mod seek;
mod shown;

use super::call::{Call, to_json};
use super::topics;
use crate::error::Error;
use crate::limits::console::{
    FIELD_BYTES_DEFAULT, FIELD_BYTES_MAX, RECORD_BYTES_MAX, RECORD_PARTITIONS_MAX,
    RECORD_READ_MS_MAX,
};
use decode::RequestDecoder;
use futures::future::{join, join_all};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::consumer::Isolation;
use purlin_client_core::holds::{Finder, Holds};
use purlin_records::search::cursor;
use purlin_security::access::{Operation, Resource};
use read::{PageRead, PartitionRecords};
use seek::Seek;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Serves a request for one page of the topic `name`, and returns the JSON response.
pub(super) async fn read(call: &Call<'_>, name: &str) -> Result<String, Error> {
    call.check_exposure()?;
    let params = call.params(&[
        "partition",
        "offset",
        "time",
        "after",
        "before",
        "since",
        "limit",
        "isolation",
        "field_bytes",
        "key_format",
        "value_format",
    ])?;
    let formats = decode::formats(params.text("key_format"), params.text("value_format"))?;
    let seek = Seek::parse(&params)?;
    let limit = params.limit()?;
    let isolation = match params.choice("isolation", &["read_committed", "read_uncommitted"])? {
        "read_committed" => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    };
    let field_bytes = params.number("field_bytes", 1..=FIELD_BYTES_MAX)?;
    let (session, _, topic) = topics::find(call, name).await?;
    call.permissions.require(Operation::Read, Resource::topic(name), "read this topic")?;
    let count = topic.partitions.len();
    let chosen = match params.number("partition", 0..=count.saturating_sub(1))? {
        Some(partition) => partition..partition + 1,
        None if count <= RECORD_PARTITIONS_MAX => 0..count,
        None => {
            let limit = format!("at most {RECORD_PARTITIONS_MAX} can be read together");
            return Err(Error::BadRequest(format!(
                "choose one of the {count} partitions: {limit}"
            )));
        }
    };
    let budget_bytes = RECORD_BYTES_MAX / chosen.len().max(1);
    let field_bytes = field_bytes.unwrap_or(FIELD_BYTES_DEFAULT).min(budget_bytes / 3);
    let decoding = &RequestDecoder::new(&call.local, &session.registry, &call.permissions, formats);
    let plan = PageRead {
        topic: name,
        seek: &seek,
        limit,
        isolation,
        field_bytes,
        budget_bytes,
        decoding,
    };

    let mut by_leader: BTreeMap<NodeId, Vec<i32>> = BTreeMap::new();
    let mut failed: BTreeMap<i32, String> = BTreeMap::new();
    for (number, partition) in (0..).zip(&topic.partitions).take(chosen.end).skip(chosen.start) {
        match partition.leader {
            Some(leader) => by_leader.entry(leader).or_default().push(number),
            None => drop(failed.insert(number, "it has no leader".to_owned())),
        }
    }
    let _turn = call.console.record_reads.take(call.user()).await;
    let reads = by_leader.values().map(|partitions| {
        let limit = Duration::from_millis(RECORD_READ_MS_MAX);
        tokio::time::timeout(limit, plan.read(&session.cluster, partitions))
    });
    let led = Vec::from_iter(by_leader.values().flatten().copied());
    let finder = Finder::new(&session.cluster).within(&call.permissions);
    let (results, holds) = join(join_all(reads), find_holds(finder, name, &led, isolation)).await;
    let mut runs: Vec<PartitionRecords> = Vec::new();
    for ((leader, partitions), result) in by_leader.iter().zip(results) {
        let cause = match result.map(|result| result.map_err(Error::from)) {
            Ok(Ok(read)) => {
                runs.extend(read);
                continue;
            }
            Ok(Err(error @ Error::Forbidden(_))) => return Err(error),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("node {leader} did not respond in time"),
        };
        failed.extend(partitions.iter().map(|partition| (*partition, cause.clone())));
    }
    runs.sort_dyn_by_key(|run| run.partition);
    let records = merge::take(&mut runs, limit, seek.is_backward());
    respond(&topic, &seek, &runs, &records, &failed, &holds)
}

/// The open transactions at which a read of these partitions stops.
async fn find_holds(
    finder: Finder<'_>,
    topic: &str,
    partitions: &[i32],
    isolation: Isolation,
) -> Holds {
    if isolation == Isolation::ReadUncommitted {
        return Holds::default();
    }
    let named = partitions.iter().map(|partition| (topic.to_owned(), *partition));
    finder.in_partitions(&Vec::from_iter(named)).await
}

/// The partitions of a topic in which open transactions could not be looked up.
fn unchecked(holds: &Holds) -> Vec<i32> {
    holds.unchecked.iter().map(|(_, partition)| *partition).collect()
}

/// Builds the JSON response. `runs` has the range that was read of each partition, and `failed` has
/// the cause for each partition that could not be read.
fn respond(
    topic: &TopicInfo,
    seek: &Seek,
    runs: &[PartitionRecords],
    records: &[shown::Record],
    failed: &BTreeMap<i32, String>,
    holds: &Holds,
) -> Result<String, Error> {
    // In both cursors, a partition that could not be read keeps its position from the request.
    let cursor_at = |position: fn(&PartitionRecords) -> i64| {
        let mut offsets = seek.cursor().cloned().unwrap_or_default();
        offsets.retain(|partition, _| failed.contains_key(partition));
        offsets.extend(runs.iter().map(|run| (run.partition, position(run))));
        cursor::format(&offsets)
    };
    // A request for the latest records gets only the newest page. The records between the request's
    // `since` cursor and that page's start are counted as skipped. A partition that the cursor lacks
    // is new to the caller, and counts from its start.
    let skipped = |run: &PartitionRecords| match seek {
        Seek::Latest(since) if !since.is_empty() => {
            (run.from - since.get(&run.partition).unwrap_or(&run.start)).max(0)
        }
        _ => 0,
    };
    let partitions = runs.iter().map(|run| {
        json!({
            "partition": run.partition,
            "start_offset": run.start,
            "end_offset": run.end,
            "read_only": run.is_read_only,
        })
    });
    let failed =
        failed.iter().map(|(partition, cause)| json!({ "partition": partition, "error": cause }));
    to_json(&json!({
        "topic_id": topic.id.to_string(),
        "partition_count": topic.partitions.len(),
        "records": records,
        "before": cursor_at(|run| run.from),
        "after": cursor_at(|run| run.to),
        "has_older": runs.iter().any(|run| run.from > run.start),
        "has_newer": runs.iter().any(|run| run.to < run.end),
        "skipped": runs.iter().map(skipped).sum::<i64>(),
        "partitions": partitions.collect::<Vec<_>>(),
        "failed": failed.collect::<Vec<_>>(),
        "holds": holds.found,
        "unchecked": unchecked(holds),
    }))
}
