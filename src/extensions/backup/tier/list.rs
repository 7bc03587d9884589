//! Implements `purlin cluster restore --list`, which shows what `--at` can restore from a *tier*,
//! the bucket of a cluster's tiered storage. It needs no running cluster.

use super::Tier;
use super::bucket_history::BucketHistory;
use super::catalog::Catalog;
use crate::{Error, Meter, TopicFilter};
use futures::future::LocalBoxFuture;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::tier::TopicFacts;
use purlin_base::types::{TimestampMs, TopicId};
use purlin_remote::heads;
use serde::Serialize;
use std::collections::BTreeMap;

/// What can be restored from one cluster's bucket.
#[derive(Debug, Serialize)]
pub struct Listing {
    /// The id of the cluster that wrote the bucket.
    pub source_cluster: String,
    /// The restore points, oldest first.
    pub points: Vec<ListedPoint>,
    pub deleted_topics: Vec<DeletedTopic>,
}

/// A restore point: a moment for which the bucket has the offsets of the saved topics.
#[derive(Debug, Serialize)]
pub struct ListedPoint {
    pub at_ms: TimestampMs,
    /// The number of selected topics that the point has saved.
    pub topics: usize,
    /// The number of offsets from the log start to the end, summed over the partitions of those
    /// topics.
    pub offsets: i64,
}

/// A deleted topic that the bucket still has. `offsets` is the number of offsets in its last state,
/// summed over its partitions.
#[derive(Debug, Serialize)]
pub struct DeletedTopic {
    pub name: String,
    id: String,
    /// The `--at` that gives the topic's last state, even if its name was used again.
    pub at_ms: TimestampMs,
    pub partitions: i32,
    pub offsets: i64,
}

/// The restore points and the deleted topics of the tier's one cluster.
pub fn list<'a>(
    tier: &'a Tier,
    filter: &'a TopicFilter,
    meter: &'a Meter<'_>,
) -> LocalBoxFuture<'a, Result<Listing, Error>> {
    Box::pin(list_unboxed(tier, filter, meter))
}

async fn list_unboxed(
    tier: &Tier,
    filter: &TopicFilter,
    meter: &Meter<'_>,
) -> Result<Listing, Error> {
    meter.begin("reading the bucket", 0);
    let cluster = tier.only_source().await?;
    let skipped = |name: &str| meter.warn(format!("{name} is corrupt, and was skipped"));
    let catalog = Catalog::newest(tier.store.bucket(), cluster, skipped).await?.unwrap_or_default();
    // A head is an object that describes one partition's uploaded records. When records are
    // deleted, the last head that covers them is *retired*: it is kept for as long as those records
    // can be restored.
    let mut heads = heads::all(&tier.store, cluster).await.map_err(|error| tier.failed(error))?;
    let past = BucketHistory::read(tier, cluster, Some(&catalog), filter, meter).await?;
    let retired = past.last_heads(&tier.store, &heads).await.map_err(|error| tier.failed(error))?;
    heads.extend(retired);

    let mut points = BTreeMap::new();
    let mut topics = BTreeMap::new();
    for (partition_id, head) in heads.iter().filter(|(_, head)| filter.includes(&head.topic.name)) {
        let new = LastState { facts: &head.topic, at_ms: head.written, offsets: 0 };
        let last = topics.entry(partition_id.topic_id).or_insert(new);
        last.offsets += head.pointer.end.since(head.start).max(0);
        if head.written > last.at_ms {
            (last.facts, last.at_ms) = (&head.topic, head.written);
        }
    }
    for (id, states) in past.topics() {
        for state in states {
            // A cut is the offsets that a partition had at the restore point.
            let at_ms = state.moment.cut_ms;
            let cuts = state.topic.partitions.iter();
            let offsets: i64 =
                cuts.map(|partition| partition.cut.end.since(partition.cut.start).max(0)).sum();
            let point = points.entry(at_ms).or_insert(ListedPoint { at_ms, topics: 0, offsets: 0 });
            point.topics += 1;
            point.offsets += offsets;
            if let Some(facts) = &state.topic.facts
                && topics.get(&id).is_none_or(|topic| topic.at_ms <= at_ms)
            {
                topics.insert(id, LastState { facts, at_ms, offsets });
            }
        }
    }
    Ok(Listing {
        source_cluster: cluster.to_string(),
        points: points.into_values().collect(),
        deleted_topics: deleted(&catalog, &topics),
    })
}

/// The latest state of a topic that the bucket has. `offsets` counts as in `ListedPoint`.
struct LastState<'a> {
    /// The topic's description, such as its name, creation time and partition count.
    facts: &'a TopicFacts,
    at_ms: TimestampMs,
    offsets: i64,
}

/// Selects the deleted topics, which are those that the catalog (the bucket's description of the
/// cluster) does not list. A topic that was created after the catalog was taken is left out,
/// because the catalog could not list it yet.
fn deleted(catalog: &Catalog, topics: &BTreeMap<TopicId, LastState<'_>>) -> Vec<DeletedTopic> {
    let mut rows = Vec::new();
    for (id, &LastState { facts, at_ms, offsets }) in topics {
        let id = id.to_string();
        if catalog.topics.contains_key(&id) || facts.created >= catalog.taken_ms {
            continue;
        }
        let all = topics
            .values()
            .map(|topic| topic.facts)
            .chain(catalog.topics.values().map(|topic| &topic.facts));
        let successors =
            all.filter(|other| other.name == facts.name && other.created > facts.created);
        let at_ms =
            successors.map(|successor| TimestampMs(successor.created.0 - 1)).fold(at_ms, Ord::min);
        let name = facts.name.clone();
        let at_ms = at_ms.max(facts.created);
        rows.push(DeletedTopic { name, id, at_ms, partitions: facts.partitions, offsets });
    }
    rows.sort_dyn_by(|a, b| (&a.name, a.at_ms).cmp(&(&b.name, b.at_ms)));
    rows
}
