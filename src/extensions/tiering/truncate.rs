//! Prepares the truncation of a partition's records in the bucket, which a mirror's failback needs.
//! Any node can do that, not only the leader.
//!
//! A *manifest* lists the partition's objects, and each committed one has the next *generation*
//! number. A *sweep* periodically deletes the objects that no committed manifest lists.
//!
//! *Failback* returns a mirrored topic to its original cluster. A manifest's entries may point to
//! *pages*, which list older objects. The *claim* is a number in the bucket that shows whether
//! another copy of the cluster has written there.

use super::proof::AccessIntent;
use super::{Error, Tiering};
use purlin_base::types::tier::{Head, ObjectId, Pointer};
use purlin_base::types::{Offset, PartitionId};
use purlin_remote::heads::{self, RetiredHead};
use purlin_remote::{Entry, Home};

impl Tiering {
    /// Writes a manifest of the next generation that ends at `end`. The caller must commit the
    /// returned pointer in the metadata. If the leader commits another manifest first, this one
    /// stays unused, and a sweep removes it.
    pub async fn write_truncated(
        &self,
        PartitionId { topic_id: id, partition: index }: PartitionId,
        end: Offset,
    ) -> Result<Pointer, Error> {
        let image = self.metadata.image();
        let store = self.store()?;
        let home = Home::new(image.bucket_prefix(), id);
        let topic = image.topic_by_id(id).ok_or(Error::Superseded)?;
        let bounds = topic.bounds(index);
        let committed = topic.partition(index);
        // A manifest that an earlier cluster wrote is not truncated. The call fails until the
        // leader has rewritten it under this cluster's prefix.
        let current = bounds.pointer().filter(|pointer| pointer.cluster == home.cluster);
        let (current, committed) = current.zip(committed).ok_or(Error::Superseded)?;

        let mut manifest = store.page(&home, index, &Entry::root(&current)).await?;
        while let Some(page_index) = manifest.truncate(end) {
            let page = store.page(&home, index, &manifest.entries()[page_index]).await?;
            manifest.unfold(page_index, &page);
        }
        self.check_claim(home.cluster, AccessIntent::Write(Some(id))).await?;
        // `grace_ms` is how long unneeded objects are kept. A head is an object that points to a
        // manifest, so that the topic can be restored without the metadata. The retired head that
        // is written here points to the manifest from before the truncation, so that the truncated
        // records stay reachable for that time.
        if self.settings(&image).grace_ms > 0
            && let Some(head) = heads::newest(&store, &home, index).await?
        {
            let head = Head { pointer: current, written: self.host.clock.now(), ..head };
            RetiredHead::write(&store, &home, index, &head).await?;
        }
        let object = ObjectId {
            generation: bounds.generation() + 1,
            // The leader may have uploaded objects with the same generation number. The next leader
            // epoch ranks this manifest above them, so that they are ignored if a lost manifest is
            // rebuilt from the bucket's objects.
            leader_epoch: committed.leader_epoch.next(),
            nonce: self.random(),
        };
        let (pointer, bytes) = manifest.seal(home.cluster, object);
        store.put(&home.object(index, &Entry::root(&pointer)), vec![bytes]).await?;
        Ok(pointer)
    }
}
