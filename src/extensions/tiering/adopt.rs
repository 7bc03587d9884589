//! Continues a tier that the metadata does not describe: after a restore, or after a forced
//! recovery has rolled the metadata back. The objects stay where they are.
//!
//! A *tier* is a partition's records in the bucket, which a *manifest* lists. The metadata has a
//! *pointer* to the manifest, and a *head* repeats that pointer in the bucket. A `Home` names the
//! cluster and topic under which objects are stored. A manifest is stored in *pages*, and each
//! commit gives it a higher *generation*. An error is a *loss* if an object is missing or corrupt.
//! A *copy* of the cluster is one of several that run with the same id, as after cloning its disks.

use super::change::PartitionTier;
use super::{Error, Tiering};
use purlin_base::types::tier::{Attachment, Pointer};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use purlin_metadata::Image;
use purlin_remote::{Entry, Home, Manifest, Objects, Store, heads, rebuild};
use purlin_replication::partition::{LocalLog, Partition};
use std::ops::Range;
use std::sync::Arc;

impl Tiering {
    /// Makes another cluster's records the first offsets of a partition that is being restored.
    /// Repeating it changes nothing.
    pub(super) async fn attach_tier(
        &self,
        partition: &Arc<Partition>,
        attachment: &Attachment,
    ) -> Result<(), Error> {
        let image = self.metadata.image();
        let offsets = partition.in_epoch(LeaderEpoch::NONE).offsets()?;
        let topic = image.topic_by_id(partition.topic_id()).ok_or(Error::Superseded)?;
        let bounds = topic.bounds(partition.topic_partition().partition);
        if image.tier_config(topic, self.host.node, &self.host.statics()).is_none() {
            return Err(Error::Refused("the topic needs remote.storage.enable=true".to_owned()));
        }
        if attachment.cluster == image.bucket_prefix() {
            return Err(Error::Refused("a cluster cannot attach its own tier".to_owned()));
        }
        if bounds.pointer().is_some() {
            return Ok(());
        }
        if offsets.high_watermark < attachment.end {
            return Err(Error::Superseded);
        }
        let tier = PartitionTier::new(self, partition, offsets.leader_epoch, bounds)?;
        let configured_url = self.access.lock().url.clone().unwrap_or_default();
        let is_same_url =
            configured_url.trim_end_matches('/') == attachment.url.trim_end_matches('/');
        let url = (!is_same_url).then(|| attachment.url.clone());
        let home = Home { url, cluster: attachment.cluster, topic: attachment.topic };
        let newest = heads::newest(&tier.store, &home, tier.index).await?;
        // `retired` is an older head that the restore asks for in place of the newest one.
        let head = attachment.retired.or(newest.map(|head| (head.pointer, head.start)));
        let Some((pointer, start)) = head.filter(|head| head.0.end >= attachment.end) else {
            let heads = home.heads(tier.index);
            return Err(Error::Refused(format!("the broker does not find {heads} in the bucket")));
        };
        let manifest = match tier.manifest_of(&home, &pointer).await {
            Err(error) if error.is_loss() => {
                tier.rebuild_manifest(&home, &pointer, start..attachment.end).await?
            }
            manifest => manifest?,
        };
        let mut change = tier.change(manifest);
        change.manifest.raise_start(start);
        change.truncate(attachment.end).await?;
        change.manifest.restore();
        change.commit(true).await.map(drop)
    }
}

/// Fails if replacing the metadata's pointer with the newer `pointer` would lose records. That
/// replacement evicts the local log. The manifest of `pointer` must therefore have its objects in
/// the bucket for the offsets that this copy of the cluster has uploaded.
pub(super) async fn check_replacement(
    tiering: &Tiering,
    store: &Store,
    image: &Image,
    PartitionId { topic_id: id, partition: index }: PartitionId,
    pointer: Pointer,
) -> Result<(), Error> {
    let Some(topic) = image.topic_by_id(id) else { return Ok(()) };
    let bounds = topic.bounds(index);
    // Later local records are not checked: the operator consents to losing them.
    let local = bounds.log_start.max(pointer.first.0)
        ..bounds.pointer().map_or(Offset::ZERO, |uploaded| uploaded.end.min(pointer.end));
    if local.is_empty() || pointer.manifest.generation <= bounds.generation() {
        return Ok(());
    }
    let objects = Objects { store, home: &Home::new(pointer.cluster, id), index };
    let checked = match objects.within(&[Entry::root(&pointer)], local.clone()).await {
        Ok(inventory) => objects
            .lost(&inventory.blocks, &Default::default())
            .await?
            .first()
            .map_or(Ok(()), |block| Err(purlin_remote::Error::Missing(objects.name(block)))),
        Err(error) if error.is_loss() => {
            rebuild(objects, &pointer, local, tiering.host.clock.now()).await.map(drop)
        }
        Err(error) => Err(error),
    };
    checked.map_err(|error| match error.is_loss() {
        true => Error::Refused(format!(
            "only this copy has some records of {}-{index}, because {error}; bring that back, \
             use `leave`, or give them up with `purlin topic delete-records`",
            topic.name
        )),
        false => error.into(),
    })
}

impl PartitionTier<'_> {
    /// Returns `home`, unless it is this partition's own home.
    fn home_if_foreign(&self, home: &Home) -> Option<Arc<Home>> {
        (*home != self.home).then(|| Arc::new(home.clone()))
    }

    /// Reads the root page of the manifest that `pointer` names under `home`.
    async fn manifest_of(&self, home: &Home, pointer: &Pointer) -> Result<Manifest, Error> {
        self.page(&Entry { home: self.home_if_foreign(home), ..Entry::root(pointer) }).await
    }

    /// Reconstructs a lost manifest for the `needed` offsets from the objects under `home`.
    async fn rebuild_manifest(
        &self,
        home: &Home,
        pointer: &Pointer,
        needed: Range<Offset>,
    ) -> Result<Manifest, Error> {
        let objects = Objects { store: &self.store.of(home)?, home, index: self.index };
        let mut manifest = rebuild(objects, pointer, needed, self.tiering.host.clock.now()).await?;
        self.home_if_foreign(home).inspect(|home| manifest.inherit_home(home));
        purlin_base::warn!(partition = %self.partition.topic_partition(), "rebuilt a lost manifest");
        Ok(manifest)
    }

    /// Reads the manifest, and fails unless all its pages can be read. The cache alone proves
    /// nothing, because it may hold a manifest that the bucket has lost.
    async fn verified_manifest(&self, home: &Home, pointer: &Pointer) -> Result<Manifest, Error> {
        let manifest = match *home == self.home && self.bounds.pointer() == Some(*pointer) {
            true => Manifest::clone(&*self.manifest().await?),
            false => self.manifest_of(home, pointer).await?,
        };
        self.objects().within(manifest.entries(), self.bounds.start()..pointer.end).await?;
        Ok(manifest)
    }

    /// Replaces the `committed` manifest, which is another cluster's or is lost, by the newest one
    /// in the bucket. The replacement is truncated where the local log takes over, because the
    /// bucket and the local log may have different records beyond that offset. `may_rebuild` allows
    /// rebuilding a lost manifest from the objects, which can download the whole partition.
    pub(super) async fn rebase(
        &self,
        committed: Pointer,
        local: &LocalLog,
        may_rebuild: bool,
    ) -> Result<(), Error> {
        let local_start = local.start;
        let home = Home::new(committed.cluster, self.home.topic);
        let head = heads::newest(&self.store, &home, self.index).await?;
        let newer = head.map(|head| head.pointer);
        let newer =
            newer.filter(|pointer| pointer.manifest.generation > committed.manifest.generation);
        let pointer = newer.unwrap_or(committed);
        let manifest = match self.verified_manifest(&home, &pointer).await {
            // The manifest is lost, but the local log has every record that is not deleted, so the
            // tier starts again empty.
            Err(Error::Remote(error)) if error.is_loss() && self.bounds.start() >= local_start => {
                Manifest::default()
            }
            Err(error) if error.is_loss() && may_rebuild => {
                let start = self.bounds.start().max(pointer.first.0);
                // If the rebuild fails too, the first error names the object to bring back.
                self.rebuild_manifest(&home, &pointer, start..local_start.min(pointer.end))
                    .await
                    .map_err(|failure| if failure.is_loss() { error } else { failure })?
            }
            manifest => manifest?,
        };
        let mut change = self.change(manifest);
        change.generation = pointer.manifest.generation + 1;
        // If this cluster is a clone that has moved to its own prefix, the original cluster may
        // delete any object under the old prefix. The tier is therefore cut at the local log's
        // start, so that all local records are uploaded again.
        let is_leaving =
            home != self.home && self.tiering.metadata.image().state().bucket().has_left();
        change
            .truncate(if is_leaving { local_start } else { local_start.max(committed.end) })
            .await?;
        change.manifest.raise_start(self.bounds.start());
        change.refill(local).await?;
        change.commit(false).await.map(drop)
    }
}
