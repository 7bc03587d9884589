//! Deletes the objects of deleted topics from the tiering bucket, once their *grace period* is
//! over. Until then, a deleted topic can still be restored. Only the *keeper*, the one node that
//! writes the bucket's catalog, deletes them.
//!
//! A *head* is an object that points at a partition's manifest, for restores. A *retired* head is
//! an earlier one that is kept for the grace period. A *receipt* is the metadata's record of a
//! deletion, and of whether the deleted records had reached the bucket.

use super::policy::GracePeriod;
use super::sweep::inventory_of;
use super::{Error, Tiering};
use crate::limits::{BACKOFF_MS_MAX, CHECK_INTERVAL_MS, EARLY_SWEEP_MS};
use purlin_base::ordered::Tree as _;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_metadata::Image;
use purlin_metadata::state::bucket::Change;
use purlin_remote::heads::{self, RetiredHead};
use purlin_remote::{Home, Inventory, Objects, Store, newest_pointer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The directories of a topic, in the order of deletion. Heads come first, so that a restore never
/// finds one without its objects.
const TOPIC_DIRECTORIES: [&str; 3] = ["heads", "retired", "topics"];

/// Tracks this node's progress in clearing deleted topics. To clear a topic is to delete its
/// objects. That is done when its grace period ends, and again after a delay, to remove the uploads
/// that were still in flight.
#[derive(Default)]
struct Collector {
    /// The times of the first and of the latest clearing of each topic.
    cleared: BTreeMap<TopicId, (Instant, Instant)>,
}

impl Tiering {
    /// Clears deleted topics periodically, and records the latest error. It never returns.
    pub(super) async fn collect_topics(&self, store: &Store) {
        let mut collector = Collector::default();
        loop {
            let problem = collector.step(self, store, &self.metadata.image()).await.err();
            self.access.lock().cleanup_error = problem.as_ref().map(Error::to_string);
            sleep(Duration::from_millis(problem.map_or(CHECK_INTERVAL_MS, |_| BACKOFF_MS_MAX)))
                .await;
        }
    }
}

impl Collector {
    /// Runs one round: starts the grace period of newly deleted topics, forgets old receipts, and
    /// clears the topics whose grace period is over.
    async fn step(&mut self, tiering: &Tiering, store: &Store, image: &Image) -> Result<(), Error> {
        let settings = tiering.settings(image);
        let clock = &*tiering.host.clock;
        let bucket = image.state().bucket();
        let interval = Duration::from_millis(settings.sweep_interval_ms);
        let second_pass_delay = Duration::from_millis(EARLY_SWEEP_MS);
        let mut due = BTreeSet::<TopicId>::new();
        let mut new = Vec::new();
        let mut done = Vec::new();
        let grace = GracePeriod::new(settings.grace_ms, clock);
        let is_keeper = image.bucket_keeper() == Some(tiering.host.node);
        for (id, topic) in bucket.deleted().iter().filter(|_| is_keeper) {
            match topic.since {
                Some(since) => due.extend(grace.is_over(since).then_some(*id)),
                None => new.push(*id),
            }
        }
        if !new.is_empty() {
            tiering.commit_bucket_change(Change::BeginGrace(new, clock.now())).await?;
        }
        // Receipts are forgotten after the grace period. But while a deleted topic still has
        // objects, a restore needs its receipt and all later ones, so those stay.
        let receipts = image.state().receipts().iter().filter(|_| is_keeper);
        let needed = receipts.clone().filter(|(id, _)| bucket.deleted().contains_key(id));
        let needed_from = needed.map(|(_, receipt)| receipt.at).min();
        let times = receipts.map(|(_, receipt)| receipt.at).filter(|at| grace.is_over(*at));
        if let Some(time) = times.filter(|at| needed_from.is_none_or(|from| *at < from)).max() {
            tiering.commit_bucket_change(Change::ForgetReceipts(time)).await?;
        }
        self.cleared.retain(|id, _| due.contains(id));
        for id in due {
            let times = self.cleared.get(&id).copied();
            if times.is_some_and(|(_, last)| last.elapsed() < interval.min(second_pass_delay)) {
                continue;
            }
            if !tiering.may_delete(image.bucket_prefix()).await? {
                break;
            }
            clear(store, image, id).await?;
            let first = times.map_or_else(Instant::now, |(first, _)| first);
            self.cleared.insert(id, (first, Instant::now()));
            if first.elapsed() >= second_pass_delay {
                done.push(id);
            }
        }
        if done.is_empty() {
            Ok(())
        } else {
            tiering.commit_bucket_change(Change::Collected(done)).await
        }
    }
}

/// Deletes all objects of the deleted topic `id`.
async fn clear(store: &Store, image: &Image, id: TopicId) -> Result<(), Error> {
    let prefix = image.bucket_prefix();
    let bucket = image.state().bucket();
    let deleted = bucket.deleted().get(&id);
    // Attached objects are those that a restore took over from another cluster. `has_left` means
    // that this cluster is a copy that writes under a new prefix while the original cluster still
    // runs. The attached objects then belong to the original, and are kept.
    if deleted.is_some_and(|topic| topic.deletes_attached) && !bucket.has_left() {
        remove_attached(store, &Home::new(prefix, id)).await?;
    }
    let mut objects = 0;
    for kind in TOPIC_DIRECTORIES {
        objects += store.clear(&format!("{prefix}/{kind}/{id}")).await?;
    }
    if objects > 0 {
        let topic = deleted.map(|topic| topic.name.as_str());
        let reason = "the topic was deleted";
        purlin_base::info!(topic, %id, objects, reason, "deleted objects from the bucket");
    }
    Ok(())
}

/// Removes the objects that a topic took over from another cluster.
async fn remove_attached(store: &Store, home: &Home) -> Result<(), Error> {
    let directory = |kind: &str| format!("{}/{kind}/{}", home.cluster, home.topic);
    // Once tiering is turned off, a partition has only retired heads.
    let retired = RetiredHead::list(store, &directory("retired")).await?;
    // A restore stores each partition's manifest, but writes the head later, in the background. A
    // partition may therefore lack a head, so the partitions are found by listing their objects.
    let object_sizes = store.list(&directory("topics")).await?;
    let manifest_partitions =
        object_sizes.keys().filter_map(|name| name.rsplit('/').nth(1)?.parse().ok());
    let retired_partitions = retired.iter().map(|head| head.partition_id.partition);
    for index in BTreeSet::of(manifest_partitions.map(PartitionIndex).chain(retired_partitions)) {
        let objects = Objects { store, home, index };
        let mut inventories = Vec::new();
        if let Some(oldest) = retired.iter().find(|head| head.partition_id.partition == index) {
            inventories.extend(inventory_of(objects, oldest).await?.map(|inventory| inventory.1));
        }
        let pointer = match heads::newest(store, home, index).await? {
            Some(head) => Some(head.pointer),
            None => newest_pointer(objects).await?,
        };
        if let Some(pointer) = pointer {
            match objects.inventory(&pointer).await {
                // A missing index page is no error. Pages are deleted after the blocks of records
                // that they list, so an earlier attempt has already removed those.
                Err(purlin_remote::Error::Missing(_)) => {}
                inventory => inventories.push(inventory?),
            }
        }
        let attached = Vec::from_iter(
            inventories
                .iter()
                .flat_map(Inventory::entries)
                .filter(|entry| entry.home.is_some())
                .cloned(),
        );
        objects.remove(&attached).await?;
    }
    Ok(())
}
