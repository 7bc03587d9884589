//! Returns the memory that a group without members no longer needs.

use std::collections::BTreeMap;

/// Frees an empty map's allocation. A `BTreeMap` keeps its root node after its last entry is
/// removed, and such nodes would be most of an empty group's memory.
pub(super) fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}
