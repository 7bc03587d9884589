//! Reads and writes *heads* in tiered storage. A head is an object with a copy of the metadata's
//! pointer to a partition's manifest (its list of uploaded blocks), so that a cluster can be
//! restored from the bucket alone.
//!
//! A head is named by its manifest's *generation*, which rises with each manifest. So a head that a
//! deposed leader writes late cannot hide a newer one. When records are dropped from a manifest,
//! the last head that still leads to them is kept as a *retired* head. It stays for a grace period,
//! during which those records can still be restored. A `Home` says where a topic's objects are in
//! the bucket.

use super::format::{self, head_id};
use super::{Error, Home, Store};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::tier::Head;
use purlin_base::types::{ClusterId, PartitionId, PartitionIndex, TimestampMs};
use std::collections::BTreeMap;

/// The most heads that a restore reads at once.
const HEAD_READS_MAX: usize = 32;

/// How often a partition's heads are listed again if a live cluster keeps replacing the newest.
const ATTEMPTS: usize = 8;

/// The highest generation of each partition below `directory`.
pub async fn generations(
    store: &Store,
    directory: &str,
) -> Result<BTreeMap<PartitionId, u64>, Error> {
    // The listing is sorted by name, so the highest generation comes last.
    let names = store.list(directory).await?;
    let ids = names.keys().filter_map(|name| head_id(name));
    Ok(ids.collect_tree())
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
        let Some(generation) = listed.get(&PartitionId::new(home.topic, index)) else {
            return Ok(None);
        };
        if let Some(head) = read(&store, home.head(index, *generation)).await? {
            return Ok(Some(head));
        }
    }
    Err(Error::Unavailable(format!("{} keeps changing", home.heads(index))))
}

/// The newest head of each partition of a cluster.
pub async fn all(store: &Store, cluster: ClusterId) -> Result<BTreeMap<PartitionId, Head>, Error> {
    let listed = generations(store, &format!("{cluster}/heads")).await?;
    let reads = stream::iter(listed).map(|(id, generation)| async move {
        let index = id.partition;
        let home = Home::new(cluster, id.topic_id);
        let head = match read(store, home.head(index, generation)).await? {
            None => newest(store, &home, index).await?,
            head => head,
        };
        Ok::<_, Error>(head.map(|head| (id, head)))
    });
    let heads: Vec<_> = reads.buffer_unordered(HEAD_READS_MAX).try_collect().await?;
    Ok(heads.into_iter().flatten().collect_tree())
}

/// A retired head, as its name describes it.
#[derive(Debug)]
pub struct RetiredHead {
    pub name: String,
    pub partition_id: PartitionId,
    /// When the head was retired.
    pub since: TimestampMs,
}

impl RetiredHead {
    /// Lists the retired heads below `directory`, ordered by generation within each partition.
    pub async fn list(store: &Store, directory: &str) -> Result<Vec<Self>, Error> {
        let parse = |name: String| {
            let (head, time) = name.rsplit_once('-')?;
            let (partition_id, _) = head_id(head)?;
            let since = TimestampMs(time.parse().ok()?);
            Some(Self { name, partition_id, since })
        };
        Ok(store.list(directory).await?.into_keys().filter_map(parse).collect())
    }

    pub async fn read(&self, store: &Store) -> Result<Head, Error> {
        read(store, self.name.clone()).await?.ok_or_else(|| Error::Missing(self.name.clone()))
    }

    /// Stores `head` as retired since the time in its `written` field.
    pub async fn write(
        store: &Store,
        home: &Home,
        index: PartitionIndex,
        head: &Head,
    ) -> Result<(), Error> {
        let name = format!(
            "{}/{:020}-{}",
            home.retired(index),
            head.pointer.manifest.generation,
            head.written.0
        );
        store.put(&name, vec![format::seal(head)]).await
    }
}
