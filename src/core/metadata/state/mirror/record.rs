//! Encodes the state of cross-cluster mirroring as key-value records, for snapshots and for the
//! state store. Each of the four maps of `Mirrors` has a `_KEY` constant, the first byte of its
//! records' keys.

use super::Mirrors;
use crate::state::codec::{self, CodecError};
use crate::state::record_format::{RecordChange, VERSION};
use rpds::RedBlackTreeMapSync;
use serde::Serialize;

/// The records of the mirrors themselves, by name.
pub(crate) const MIRROR_KEY: u8 = b'v';
/// The records of links, each of which relates a topic to a topic of another cluster.
pub(crate) const LINK_KEY: u8 = b'y';
/// The records of fences, which say whether the source of a failed-over topic refuses writes.
pub(crate) const FENCE_KEY: u8 = b'Y';
/// The records of a mirror's notes, such as what the source has and this cluster lacks.
pub(crate) const NOTES_KEY: u8 = b'N';

/// The records that differ between `before` and `after`.
pub(crate) fn changes(before: &Mirrors, after: &Mirrors) -> Vec<RecordChange> {
    [
        diff(MIRROR_KEY, &before.by_name, &after.by_name),
        diff(LINK_KEY, &before.links, &after.links),
        diff(FENCE_KEY, &before.fences, &after.fences),
        diff(NOTES_KEY, &before.notes, &after.notes),
    ]
    .concat()
}

/// The records that differ between two versions of one map. `kind` is the first byte of their keys.
fn diff<K: Ord + Serialize, V: Eq + Serialize>(
    kind: u8,
    before: &RedBlackTreeMapSync<K, V>,
    after: &RedBlackTreeMapSync<K, V>,
) -> Vec<RecordChange> {
    if before.ptr_eq(after) {
        return Vec::new();
    }
    let encode = |value: &V| codec::encode(VERSION, value);
    let change = |key: &K| {
        let old = before.get(key);
        let new = after.get(key);
        let is_same = old.zip(new).is_some_and(|(old, new)| std::ptr::eq(old, new) || old == new);
        (!is_same).then(|| RecordChange {
            key: codec::encode(kind, key),
            before: old.map(encode),
            after: new.map(encode),
        })
    };
    before
        .keys()
        .chain(after.keys().filter(|key| !before.contains_key(*key)))
        .filter_map(change)
        .collect()
}

/// Decodes one stored record into the map that its key's first byte selects.
pub(crate) fn load(all: &mut Mirrors, key: &[u8], value: &[u8]) -> Result<(), CodecError> {
    if key.starts_with(&[MIRROR_KEY]) {
        all.by_name.insert_mut(codec::decode(MIRROR_KEY, key)?, codec::decode(VERSION, value)?);
    } else if key.starts_with(&[FENCE_KEY]) {
        all.fences.insert_mut(codec::decode(FENCE_KEY, key)?, codec::decode(VERSION, value)?);
    } else if key.starts_with(&[NOTES_KEY]) {
        all.notes.insert_mut(codec::decode(NOTES_KEY, key)?, codec::decode(VERSION, value)?);
    } else {
        all.links.insert_mut(codec::decode(LINK_KEY, key)?, codec::decode(VERSION, value)?);
    }
    Ok(())
}
