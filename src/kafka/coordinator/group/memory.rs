//! Returns the memory that a group without members no longer needs.

use std::collections::BTreeMap;

/// Frees the node that an emptied map keeps, which would be most of an empty group's memory.
pub(super) fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}
