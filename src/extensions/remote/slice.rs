//! Downloads a part of a *block*, a run of record batches in tiered storage, for a reader that
//! would not use the whole block soon.
//!
//! The block's checksum cannot verify a part of it. Each batch has its own checksum, which omits
//! the offset and the leader epoch. Those two are compared with the manifest, the partition's list
//! of blocks.

use super::block::Block;
use super::format;
use super::readers::BatchPosition;
use super::{Entry, Error, Objects};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::remote_tier::Aborted;

/// A download may end within a batch, and that fragment is normally discarded. If the fragment is
/// more than `1 / WASTE_DIVISOR` of the download, the rest of the batch is downloaded instead.
const WASTE_DIVISOR: usize = 8;

/// Downloads about `bytes` of batches from `from` on, and says where the next batch begins. Returns
/// `None` if they cannot be verified, as after corruption or a gap in the offsets. The caller then
/// downloads the whole block.
pub(super) async fn download(
    objects: Objects<'_>,
    entry: &Entry,
    (from, bytes): (BatchPosition, u64),
    has_right_epoch: impl Fn(&BatchHeader) -> bool,
) -> Result<Option<(Block, BatchPosition)>, Error> {
    let read = |range| objects.store.range(objects.home, objects.index, entry, range);
    let start = u64::from(from.position);
    let end = entry.bytes.min(start + bytes);
    // The trailer follows the batches, and lists the block's aborted transactions. It is not
    // downloaded if its size shows that the list is empty.
    let trailer = async {
        let empty = format::seal(&Vec::<Aborted>::new());
        let is_empty = entry.bytes + empty.len() as u64 == u64::from(entry.length);
        if is_empty { Ok(empty) } else { read(entry.bytes..entry.length.into()).await }
    };
    let (mut batches, trailer) = futures::try_join!(read(start..end), trailer)?;
    let complete_bytes: usize =
        BatchIter::new(&batches).map_while(Result::ok).map(|batch| batch.1.len()).sum();
    if batches.len() - complete_bytes > batches.len() / WASTE_DIVISOR
        && let Ok(partial) = BatchHeader::parse(&batches[complete_bytes..])
        && let rest =
            (end..entry.bytes.min(start + (complete_bytes + partial.total_bytes()) as u64))
        && !rest.is_empty()
    {
        batches = [batches, read(rest).await?].concat().into();
    }
    Ok(verified(&batches, from, has_right_epoch).and_then(|(batches, next)| {
        Some((Block { batches, aborted: format::unseal(&trailer)? }, next))
    }))
}

/// The intact batches at the start of `bytes`, if there are any.
fn verified(
    bytes: &Bytes,
    from: BatchPosition,
    has_right_epoch: impl Fn(&BatchHeader) -> bool,
) -> Option<(Bytes, BatchPosition)> {
    let mut offset = from.offset;
    let mut length = 0;
    for (header, batch) in BatchIter::new(bytes).map_while(Result::ok) {
        let is_next = header.base_offset == offset && has_right_epoch(&header);
        if !is_next || BatchHeader::parse_checked(batch).is_err() {
            break;
        }
        (offset, length) = (header.next_offset(), length + batch.len());
    }
    let position = from.position + u32::try_from(length).ok()?;
    (offset > from.offset).then(|| (bytes.slice(..length), BatchPosition { offset, position }))
}
