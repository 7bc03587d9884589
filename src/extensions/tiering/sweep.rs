//! Compares one partition's objects with its manifests: deletes what none needs, and finds losses.
//!
//! A *manifest* (or *index*) lists a partition's objects in the bucket, and each committed manifest
//! has the next *generation* number. A *head* is an object that points to a manifest, for restores.
//! Deleted records stay in the bucket for a *grace period*. *Attached* objects were written for
//! another topic or cluster, and are listed by this partition's manifest.
//!
//! A head is *retired* when a commit drops records that it covers. The *horizon* is the oldest
//! state that can still be restored: the oldest retired head within the grace period, or the
//! current head if there is none. An object of the horizon's generation or an earlier one is
//! garbage unless the horizon's manifest or the current manifest lists it.
//!
//! A *block* is an object with records. An *inventory* is all the objects that one manifest lists.
//! `check_claim` fails if another copy of the cluster has taken the bucket over.

use super::Error;
use super::change::PartitionTier;
use super::policy::GracePeriod;
use super::proof::AccessIntent;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::tier::{Head, ObjectId};
use purlin_remote::format::{head_id, object_id};
use purlin_remote::heads::{self, RetiredHead};
use purlin_remote::{Entry, Inventory, Objects};
use std::collections::BTreeSet;

/// What a sweep has found, and what it had to leave for a later one.
pub(super) struct SweepOutcome {
    /// Whether there are objects of the next generation, which may belong to an upload in progress.
    /// They can be swept only after a manifest of that generation is committed.
    pub(super) needs_commit: bool,
    /// Whether deleted records are waiting for the end of their grace period.
    pub(super) has_retired: bool,
    /// Whether garbage was kept because another copy of the cluster may need it.
    pub(super) is_deferred: bool,
    /// Whether the bucket has the head of the current generation.
    pub(super) has_head: bool,
    /// The blocks that the current manifest lists, but the bucket lacks.
    pub(super) lost: Vec<Entry>,
}

/// Sweeps one partition, whose current head must already be written. Expired attached objects are
/// deleted only if `deletes_attached` is set. An error for which `is_loss` holds means that the
/// current manifest is missing or corrupt.
pub(super) async fn sweep(
    tier: &PartitionTier<'_>,
    grace: GracePeriod,
    deletes_attached: bool,
) -> Result<SweepOutcome, Error> {
    let PartitionTier { tiering, store, home, index, bounds, .. } = tier;
    let objects = tier.objects();
    let generation = bounds.generation();
    tiering.check_claim(home.cluster, AccessIntent::Read).await?;
    let current = match bounds.pointer() {
        Some(pointer) => objects.inventory(&pointer).await?,
        None => Inventory::default(),
    };
    let heads = store.list(&home.heads(*index)).await?;
    let has_head = heads.contains_key(&home.head(*index, generation));
    remove_old_heads(tier, heads.into_keys().collect()).await?;
    let retired = RetiredHead::list(store, &home.retired(*index)).await?;
    let (expired, kept) =
        retired.split_at(retired.iter().take_while(|head| grace.is_over(head.since)).count());
    let listed = store.list(&home.objects(*index)).await?;
    let horizon = match kept.first() {
        Some(oldest) => inventory_of(objects, oldest)
            .await?
            .map(|(generation, inventory)| (generation, ids(&inventory))),
        None => Some((generation, ids(&current))),
    };
    let mut is_deferred = false;
    // If the horizon's manifest is lost, it is unknown which objects it needs. Nothing is then
    // deleted until the grace period of the horizon's head is over.
    if let Some((horizon, mut live)) = horizon {
        live.extend(ids(&current));
        let mut garbage = Vec::from_iter(listed.keys().cloned());
        garbage.retain(|name| {
            object_id(name).is_some_and(|id| id.generation <= horizon && !live.contains(&id))
        });
        let is_due = !garbage.is_empty() || !expired.is_empty();
        is_deferred = is_due && !tier.may_delete().await?;
        if is_due && !is_deferred {
            if let Some(oldest) = expired.first().filter(|_| deletes_attached)
                && let Some((_, all)) = inventory_of(objects, oldest).await?
            {
                let mut dropped = Vec::from_iter(all.entries().cloned());
                dropped.retain(|entry| entry.home.is_some() && !live.contains(&entry.object));
                tier.check_claim().await?;
                objects.remove(&dropped).await?;
            }
            tier.check_claim().await?;
            let expired = Vec::from_iter(expired.iter().map(|head| head.name.clone()));
            store.remove(&expired).await?;
            store.remove(&garbage).await?;
            let reason = if expired.is_empty() {
                "no manifest lists them"
            } else {
                "the grace period is over"
            };
            let partition = tier.partition.topic_partition();
            let objects = garbage.len();
            purlin_base::info!(%partition, objects, reason, "deleted objects from the bucket");
        }
    }
    let needs_commit =
        listed.keys().any(|name| object_id(name).is_some_and(|id| id.generation == generation + 1));
    Ok(SweepOutcome {
        needs_commit,
        has_head,
        is_deferred,
        has_retired: !kept.is_empty(),
        lost: objects.lost(&current.blocks, &listed).await?,
    })
}

fn ids(inventory: &Inventory) -> BTreeSet<ObjectId> {
    let live = inventory
        .entries()
        .filter(|entry| !(entry.is_block() && Mutant::LiveObjectsSwept.is_active()));
    live.map(|entry| entry.object).collect_tree()
}

/// Returns the generation and the objects of a retired head, or `None` if its index is lost.
pub(super) async fn inventory_of(
    objects: Objects<'_>,
    head: &RetiredHead,
) -> Result<Option<(u64, Inventory)>, purlin_remote::Error> {
    let read = async {
        let pointer = head.read(objects.store).await?.pointer;
        Ok::<_, purlin_remote::Error>((
            pointer.manifest.generation,
            objects.inventory(&pointer).await?,
        ))
    };
    match read.await {
        Err(error) if error.is_loss() => Ok(None),
        read => read.map(Some),
    }
}

/// Deletes the heads named in `old` that are older than the current generation.
pub(super) async fn remove_old_heads(
    tier: &PartitionTier<'_>,
    mut old: Vec<String>,
) -> Result<(), Error> {
    let PartitionTier { tiering, store, home, index, bounds, .. } = tier;

    old.retain(|name| {
        head_id(name).is_some_and(|(_, generation)| generation < bounds.generation())
    });
    if old.is_empty() {
        return Ok(());
    }
    tier.check_claim().await?;
    // Turning tiering off does not touch the bucket, so the partition's last head is retired here
    // instead. That is done even without a grace period, because only that head's manifest lists
    // the attached objects that are still to be deleted.
    if bounds.pointer().is_none()
        && let Some(last) = heads::newest(store, home, *index).await?
    {
        RetiredHead::write(
            store,
            home,
            *index,
            &Head { written: tiering.host.clock.now(), ..last },
        )
        .await?;
    }
    Ok(store.remove(&old).await?)
}
