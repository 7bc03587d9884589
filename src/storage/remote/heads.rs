//! Heads: copies of committed pointers, by which a bucket describes itself.
//!
//! A head is named by its generation, so one that a deposed leader writes late hides nothing.

use super::format::{self, head_id};
use super::{Entry, Error, Home, Store, Unfinished};
use crate::bucket::{Bucket, ConnectOptions};
use crate::limits::remote::HEAD_READS_MAX;
use crate::types::tier::Head;
use crate::types::{ClusterId, PartitionIndex, TopicId};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use std::time::Duration;

/// Listings of one partition, while a live cluster keeps replacing its head.
const ATTEMPTS: usize = 8;

/// For commands, which open no other bucket through it.
fn store_of(bucket: &Bucket) -> Store {
    let options = ConnectOptions { instance_credentials: false, retry_timeout: Duration::ZERO };
    Store::new(bucket.clone(), options, Default::default())
}

async fn generations(
    store: &Store,
    directory: &str,
) -> Result<BTreeMap<(TopicId, PartitionIndex), u64>, Error> {
    let mut newest = BTreeMap::new();
    let note = |name: &str| {
        if let Some((topic, index, generation)) = head_id(name) {
            let known = newest.entry((topic, index)).or_insert(generation);
            *known = generation.max(*known);
        }
        false
    };
    store.scan(directory, note).await?;
    Ok(newest)
}

async fn read(store: &Store, name: String) -> Result<Option<Head>, Error> {
    let bytes = store.get(&name).await?;
    bytes.map(|bytes| format::unseal(&bytes).ok_or(Error::Corrupt(name))).transpose()
}

/// The newest head of a partition.
pub async fn newest(
    store: &Store,
    home: &Home,
    index: PartitionIndex,
) -> Result<Option<Head>, Error> {
    let store = store.of(home)?;
    for _ in 0..ATTEMPTS {
        let listed = generations(&store, &home.heads(index)).await?;
        let Some(generation) = listed.get(&(home.topic, index)) else { return Ok(None) };
        if let Some(head) = read(&store, home.head(index, *generation)).await? {
            return Ok(Some(head));
        }
    }
    Err(Error::Unavailable(format!("{} keeps changing", home.heads(index))))
}

/// The newest head of each partition of a cluster.
pub async fn all(
    bucket: &Bucket,
    cluster: ClusterId,
) -> Result<BTreeMap<(TopicId, PartitionIndex), Head>, Error> {
    let store = &store_of(bucket);
    let listed = generations(store, &format!("{cluster}/heads")).await?;
    let reads = stream::iter(listed).map(|((topic, index), generation)| async move {
        let home = Home::new(cluster, topic);
        let head = match read(store, home.head(index, generation)).await? {
            None => newest(store, &home, index).await?,
            head => head,
        };
        Ok::<_, Error>(head.map(|head| ((topic, index), head)))
    });
    let heads: Vec<_> = reads.buffer_unordered(HEAD_READS_MAX).try_collect().await?;
    Ok(heads.into_iter().flatten().collect())
}

/// The transactions whose markers a restore has to add. [`Error::Missing`] if the cluster is alive
/// and has replaced the head.
pub async fn unfinished(
    bucket: &Bucket,
    topic: TopicId,
    index: PartitionIndex,
    head: &Head,
) -> Result<Vec<Unfinished>, Error> {
    let home = Home::new(head.pointer.cluster, topic);
    let manifest = store_of(bucket).page(&home, index, &Entry::root(&head.pointer)).await?;
    Ok(manifest.unfinished().to_vec())
}
