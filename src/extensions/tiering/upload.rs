//! Copies a range of a leader's log into objects.
//!
//! An *object* in the bucket consists of *blocks* of record batches, and a *manifest* lists a
//! partition's blocks. A *round* uploads objects for one new manifest, and holds one of the node's
//! limited permits meanwhile.

use super::Error;
use super::change::{ManifestDraft, PartitionTier};
use super::policy::Upload;
use crate::limits::{OBJECT_BYTES, OBJECT_BYTES_MIN, READ_BYTES};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use purlin_base::env::spawn;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{LeaderEpoch, TimestampMs};
use purlin_remote::{BlockBuilder, Summary};
use purlin_replication::partition::{LocalLog, Partition};
use purlin_storage::Queueing;
use std::sync::Arc;
use tokio::sync::SemaphorePermit;

/// Under an upload quota, an object holds about `OBJECT_QUOTA_SECONDS` times the quota's bytes per
/// second. It is kept that small because other topics' uploads must wait until the quota has let
/// the whole object through.
const OBJECT_QUOTA_SECONDS: u64 = 4;
/// The most blocks in one object. This limit is reached only with tiny segments.
const OBJECT_BLOCKS_MAX: usize = 64;
/// The most objects that one partition uploads at once.
const PARTITION_UPLOADS_MAX: usize = 4;
/// The most objects that one new manifest adds.
const ROUND_OBJECTS_MAX: usize = 32;

/// The attempts to get memory for a large batch, each of which waits a few seconds. After the last,
/// the round fails and a later one tries again.
const MEMORY_ATTEMPTS_MAX: usize = 20;

/// An object that was read from the log, and is ready for upload.
#[derive(Default)]
struct Object {
    /// The description of each block, for the manifest.
    blocks: Vec<Summary>,
    /// The object's bytes, in pieces.
    chunks: Vec<Bytes>,
    length: u32,
}

/// Reads one object from the log. May wait for the disk.
struct ObjectBuilder {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    id: ObjectId,
    now: TimestampMs,
    /// What is left of the round.
    plan: Upload,
    /// The size at which an object is full.
    object_bytes: u64,
    /// Whether the last read found no memory for its batch.
    lacks_memory: bool,
}

impl ObjectBuilder {
    /// Reads blocks until the object is full or the plan ends, and advances the plan.
    fn object(&mut self) -> Result<Object, Error> {
        let mut object = Object::default();
        while u64::from(object.length) < self.object_bytes
            && object.blocks.len() < OBJECT_BLOCKS_MAX
        {
            let (block, chunks) = match self.block(object.length) {
                Ok(Some(block)) => block,
                Err(error) if object.blocks.is_empty() => return Err(error),
                // The blocks so far are returned. An error is not lost, because reading the next
                // object runs into it again.
                Ok(None) | Err(_) => break,
            };
            self.plan.offsets.start = block.entry.end;
            self.plan.bytes = self.plan.bytes.saturating_sub(block.entry.bytes);
            object.length += block.entry.length;
            object.blocks.push(block);
            object.chunks.extend(chunks);
        }
        if let Some(last) = object.blocks.last_mut() {
            last.entry.ends_object = true;
        }
        Ok(object)
    }

    /// Reads the block that begins at byte `position` of the object. Returns `None` if no batch was
    /// read.
    fn block(&mut self, position: u32) -> Result<Option<(Summary, Vec<Bytes>)>, Error> {
        let Upload { offsets, block_bytes, .. } = &self.plan;
        let mut block = BlockBuilder::new(self.id, position, offsets.start);
        while block.bytes() < *block_bytes && block.end() < offsets.end {
            let bytes_max = READ_BYTES.min(block_bytes - block.bytes()) as usize;
            let rest = block.end()..offsets.end;
            let is_first = position == 0 && block.bytes() == 0;
            let queueing = if is_first { Queueing::Wait } else { Queueing::Never };
            let read = self.partition.uploads(self.epoch).read(rest, bytes_max, queueing)?;
            self.lacks_memory = read.is_none();
            let Some(batches) = read.filter(|batches| !batches.is_empty()) else { break };
            block.push(batches);
        }
        if block.bytes() == 0 {
            return Ok(None);
        }
        let mut aborted =
            self.partition.uploads(self.epoch).aborted_among(offsets.start..block.end())?;
        if Mutant::RemoteAbortsDropped.is_active() {
            aborted.clear();
        }
        Ok(Some(block.finish(&aborted, self.now)))
    }
}

impl<'a> PartitionTier<'a> {
    /// Reads the next object. Returns it with its memory permit, and the rest of the plan.
    async fn pack(
        &self,
        id: ObjectId,
        mut plan: Upload,
    ) -> Result<Option<((Object, SemaphorePermit<'a>), Upload)>, Error> {
        if plan.offsets.is_empty() || plan.bytes < plan.remainder_bytes_min {
            return Ok(None);
        }
        let quota = self.tiering.settings(&self.tiering.metadata.image()).copy_rate_max;
        let object_bytes =
            quota.saturating_mul(OBJECT_QUOTA_SECONDS).clamp(OBJECT_BYTES_MIN, OBJECT_BYTES);
        // `object_bytes` is rounded down to a multiple of the block size. An object is filled with
        // whole blocks, so otherwise its last block would take it beyond the `bytes` that are
        // charged to the upload quota below.
        plan.block_bytes = plan.block_bytes.min(object_bytes);
        let object_bytes = object_bytes - object_bytes % plan.block_bytes;
        let bytes = plan.bytes.min(object_bytes).min(plan.block_bytes * OBJECT_BLOCKS_MAX as u64);
        let admitted = async {
            self.store.wait_for_upload_rate(bytes).await;
            self.tiering.upload_memory.acquire_many(bytes as u32).await
        };
        let memory = self.tiering.object_queue.wait(self.home.topic, admitted).await;
        let memory = memory.map_err(|_| Error::Superseded)?;
        let partition = Arc::clone(self.partition);
        let now = self.tiering.host.clock.now();
        let mut builder = ObjectBuilder {
            partition,
            epoch: self.epoch,
            id,
            now,
            plan,
            object_bytes,
            lacks_memory: false,
        };
        for _ in 0..MEMORY_ATTEMPTS_MAX {
            let pack = move || builder.object().map(|object| (object, builder));
            let object;
            (object, builder) =
                spawn::blocking("upload", pack).await.ok_or(Error::Superseded)??;
            if !object.blocks.is_empty() {
                return Ok(Some(((object, memory), builder.plan)));
            }
            if !builder.lacks_memory {
                return Ok(None);
            }
        }
        Err(Error::Memory)
    }
}

impl ManifestDraft<'_> {
    /// Uploads the records of `plan`, and adds their blocks to this draft of the next manifest.
    /// After an error, the draft keeps the objects that were uploaded before the failed one.
    pub(super) async fn upload(&mut self, plan: Upload) -> Result<(), Error> {
        if plan.offsets.start != self.manifest.end() {
            return Err(Error::Refused(format!(
                "offsets {} to {} are in neither tier; delete the records below {1}",
                self.manifest.end(),
                plan.offsets.start
            )));
        }
        let tier = self.tier;
        let generation = self.generation;
        let start = plan.offsets.start;
        let packed = stream::try_unfold(plan, move |plan| async move {
            // A round ends early if other partitions may be waiting for its permit.
            if plan.offsets.start > start && tier.tiering.rounds.available_permits() == 0 {
                return Ok(None);
            }
            tier.pack(tier.new_id(generation), plan).await
        });
        let puts = packed.take(ROUND_OBJECTS_MAX).map(|packed| async move {
            let (object, _memory) = packed?;
            tier.put(&object.blocks[0].entry, object.chunks).await?;
            Ok::<_, Error>(object.blocks)
        });
        let mut uploaded = puts.buffered(PARTITION_UPLOADS_MAX).boxed();
        while let Some(blocks) = uploaded.next().await {
            for block in blocks? {
                self.has_gaps |= block.has_gaps;
                self.manifest.push(block);
            }
        }
        Ok(())
    }

    /// Uploads local records until this draft ends where the committed manifest does. A repair
    /// truncates the draft to drop lost objects, and this replaces the dropped records. Otherwise
    /// the partition's records in the bucket would end before the offsets that the cluster's
    /// restore point (its saved state in the bucket) relies on.
    pub(super) async fn refill(&mut self, local: &LocalLog) -> Result<(), Error> {
        let PartitionTier { partition, epoch, bounds, home, .. } = self.tier;
        let Some(Pointer { end, .. }) =
            bounds.pointer().filter(|pointer| pointer.cluster == home.cluster)
        else {
            return Ok(());
        };
        while self.manifest.end() < end {
            if partition.in_epoch(*epoch).offsets()?.high_watermark < end {
                return Err(Error::Superseded);
            }
            let start = self.manifest.end();
            let (_, bytes) = spawn::in_place(|| partition.uploads(*epoch).local_tail(start))?;
            let round = self.upload(Upload::whole(start..end, bytes, local)).await;
            if self.manifest.end() == start {
                return round;
            }
        }
        Ok(())
    }
}
