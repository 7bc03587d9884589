//! Finds out whether the location given to a backup or restore command is a *tier*, the bucket or
//! directory of a cluster's tiered storage. Several clusters can share one, each under its id, so
//! this also chooses the cluster to restore.

use super::catalog::Catalog;
use super::report::age;
use crate::Error;
use crate::error::listed;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::text::shell_word;
use purlin_base::types::tier::Head;
use purlin_base::types::{ClusterId, PartitionId};
use purlin_bucket::{Bucket, ConnectOptions, Location};
use purlin_remote::{Store, heads};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, PathBuf};

/// A `purlin.remote.url`, with the clusters under it that the user may mean.
#[derive(Debug)]
pub struct Tier {
    pub(super) url: String,
    pub(super) store: Store,
    clusters: Vec<ClusterId>,
}

/// The `purlin.remote.url` of a location, or `None` for a path that no node could have as its URL.
fn url_of(location: &Location) -> Option<String> {
    let path = match location {
        Location::Bucket(url) => return Some(url.to_string()),
        Location::Directory(path) => std::path::absolute(path).ok()?,
    };
    let has_parent_component = path.components().any(|part| part == Component::ParentDir);
    let path: PathBuf =
        if has_parent_component { path.canonicalize().ok()? } else { path.components().collect() };
    Some(format!("file://{}", path.to_str()?.replace('%', "%25")))
}

/// Whether the cluster has stored anything in the bucket: a catalog of its metadata, heads (see
/// `read_heads`) or an `owner` object.
async fn has_cluster_data(bucket: &Bucket, cluster: ClusterId) -> io::Result<bool> {
    let parts = bucket.directories(&cluster.to_string()).await?;
    Ok(parts.iter().any(|part| part == "catalog" || part == "heads")
        || bucket.head(&format!("{cluster}/owner")).await?.is_some())
}

async fn clusters(bucket: &Bucket) -> io::Result<Vec<ClusterId>> {
    let mut ids = Vec::new();
    for cluster in
        bucket.directories("").await?.iter().filter_map(|directory| ClusterId::parse(directory))
    {
        ids.extend(has_cluster_data(bucket, cluster).await?.then_some(cluster));
    }
    Ok(ids)
}

/// Reads each partition's newest head, the object that says what it has uploaded. Fails if the
/// bucket has nothing of the cluster, as when a directory is not mounted.
pub async fn read_heads(
    url: &str,
    options: ConnectOptions,
    cluster: ClusterId,
) -> Result<BTreeMap<PartitionId, Head>, String> {
    let bucket = Bucket::open(url, options)?;
    if !has_cluster_data(&bucket, cluster).await.map_err(|error| error.to_string())? {
        return Err("it has nothing of this cluster".to_owned());
    }
    heads::all(&Store::standalone(bucket, options), cluster)
        .await
        .map_err(|error| error.to_string())
}

impl Tier {
    /// The tier at `URL` or `URL/CLUSTER_ID`, if there is one.
    pub async fn at(location: &Location, options: ConnectOptions) -> Result<Option<Self>, Error> {
        let Some(url) = url_of(location) else { return Ok(None) };
        if let Some(tier) = Self::of_cluster(&url, options).await {
            return Ok(Some(tier));
        }
        // The error is dropped, because the caller next opens the location as a backup, which
        // reports missing credentials and bad directories.
        let Ok(bucket) = Bucket::open(&url, options) else { return Ok(None) };
        let clusters = match clusters(&bucket).await {
            Err(_) if matches!(location, Location::Directory(_)) => Vec::new(),
            listed => listed.map_err(Error::io(url.as_ref()))?,
        };
        Ok((!clusters.is_empty()).then_some(Self {
            url,
            store: Store::standalone(bucket, options),
            clusters,
        }))
    }

    /// The tier that `url` names, if it has the form `URL/CLUSTER_ID` and that cluster has data.
    async fn of_cluster(url: &str, options: ConnectOptions) -> Option<Self> {
        let (url, last) = url.rsplit_once('/')?;
        let cluster = ClusterId::parse(last)?;
        let bucket = Bucket::open(url, options).ok()?;
        let exists = has_cluster_data(&bucket, cluster).await.ok()?;
        exists.then(|| Self {
            url: url.to_owned(),
            store: Store::standalone(bucket, options),
            clusters: vec![cluster],
        })
    }

    /// Refuses to write a backup into a tier. A backup at a tier's URL would hide the tier from a
    /// restore, and one under a cluster's id could be deleted by that cluster's cleanup.
    pub async fn refuse_backup(location: &Location, options: ConnectOptions) -> Result<(), Error> {
        let url = url_of(location).unwrap_or_default();
        let mut tier = Self::at(location, options).await?;
        for (end, _) in url.match_indices('/') {
            tier = tier.or(Self::of_cluster(&url[..end], options).await);
        }
        let Some(Self { url, .. }) = tier else { return Ok(()) };
        let cause = format!("{url} holds the tiered storage of a cluster");
        Err(Error::refused(cause, "another prefix or directory for the backup"))
    }

    /// Looks for a tier at a `location` that holds a backup. `wants_tier` says that the command's
    /// options only apply to a tier. Returns `None` to use the backup, and fails if both exist and
    /// the options do not choose the tier.
    pub async fn beside_backup(
        location: &Location,
        options: ConnectOptions,
        wants_tier: bool,
    ) -> Result<Option<Self>, Error> {
        match (Self::at(location, options).await?, wants_tier) {
            (Some(Self { url, clusters, .. }), false) => {
                let tiers: Vec<_> =
                    clusters.iter().map(|cluster| format!("{url}/{cluster}")).collect();
                Err(Error::refused(
                    format!("{url} holds both a backup and tiered storage"),
                    format!("--snapshot N for the backup; for a tier, {}", tiers.join(" or ")),
                ))
            }
            (None, true) => {
                Err(Error::refused("--at is for a tier, and this is a backup", "--snapshot N"))
            }
            (tier, _) => Ok(tier),
        }
    }

    /// Chooses the cluster to restore from. `target` is the id of the cluster to restore into. A
    /// restore that `copies` records (`--at`) reads the target's own data, if this tier has any.
    /// Otherwise the tier must hold exactly one cluster other than the target, and that one is
    /// chosen.
    pub(super) async fn source(&self, target: &str, copies: bool) -> Result<ClusterId, Error> {
        if let Some(target_cluster) =
            self.clusters.iter().find(|cluster| copies && cluster.to_string() == target)
        {
            return Ok(*target_cluster);
        }
        let others = self.clusters.iter().copied().filter(|cluster| cluster.to_string() != target);
        let others = others.collect::<Vec<_>>();
        let url = &self.url;
        match others[..] {
            [source] => Ok(source),
            [] => Err(Error::refused(
                format!("{url}/{target} is the target's own tier"),
                "the --bootstrap of a new cluster, the URL of the lost one, or --at to undo a deletion",
            )),
            _ => Err(self.ambiguous(&others, "").await),
        }
    }

    /// The one cluster, for a listing.
    pub(super) async fn only_source(&self) -> Result<ClusterId, Error> {
        match self.clusters[..] {
            [source] => Ok(source),
            _ => Err(self.ambiguous(&self.clusters, " --list").await),
        }
    }

    /// The error that lists the clusters to choose from. `flags` ends the command that it suggests.
    async fn ambiguous(&self, clusters: &[ClusterId], flags: &str) -> Error {
        let mut rows = Vec::new();
        for cluster in clusters {
            let about = self.describe(*cluster).await.unwrap_or_else(|error| error.to_string());
            rows.push(format!("{cluster} ({about})"));
        }
        Error::refused(
            format!("{} holds several clusters: {}", self.url, rows.join("; ")),
            format!("purlin cluster restore {}/CLUSTER_ID{flags}", shell_word(&self.url)),
        )
    }

    /// Summarises a cluster's data by the time of its last write and its topics.
    async fn describe(&self, cluster: ClusterId) -> Result<String, Error> {
        let catalog = Catalog::newest(self.store.bucket(), cluster, |_| ()).await?;
        let heads = heads::all(&self.store, cluster).await.map_err(|error| self.failed(error))?;
        let times = heads
            .values()
            .map(|head| head.written)
            .chain(catalog.iter().map(|catalog| catalog.taken_ms));
        let Some(last) = times.max() else { return Ok("empty".to_owned()) };
        let topics =
            catalog.iter().flat_map(|catalog| catalog.topics.values()).map(|topic| &topic.facts);
        let topics = topics.chain(heads.values().map(|head| &head.topic));
        let names =
            Vec::from_iter(topics.map(|topic| topic.name.as_str()).collect_tree::<BTreeSet<_>>());
        let names = if names.is_empty() { "none".to_owned() } else { listed(&names) };
        Ok(format!("last write {} ago, topics: {names}", age(last)))
    }

    /// Converts an error from reading this tier, and adds advice if an object is lost.
    pub(super) fn failed(&self, error: purlin_remote::Error) -> Error {
        if error.is_loss() {
            let next = "bring the object back from the store's versions, or delete its partition's \
                        heads to restore the rest";
            return Error::refused(format!("{}: {error}", self.url), next);
        }
        Error::io(self.url.as_ref())(io::Error::other(error))
    }
}
