//! Decides who may create more coordinator state (groups, members, offsets and transactional ids)
//! while memory is short. Only owners (users or addresses) that have created much of it lately are
//! refused.

use purlin_base::env::sync::Mutex;
use purlin_base::protocol::messages::offset_commit::OffsetCommitTopic;
use std::collections::BTreeMap;

/// The bytes that any owner may create, even in a shortage: about 1,000 groups or transactional
/// ids.
const FREE_BYTES: usize = 1024 * 1024;

/// The overhead that is charged for each item, in addition to its own size.
pub(super) const ITEM_BYTES: usize = 1024;

/// Each owner's byte count is halved at this interval.
const HALF_LIFE_MS: i64 = 24 * 3_600_000;

/// The most owners that are tracked. A new owner evicts those with the smallest byte count.
const OWNERS_MAX: usize = 1024;

/// How long after a refusal the health report still shows the owner as refused.
const REFUSAL_SHOWN_MS: i64 = 60_000;

/// What a request may add to its group.
#[derive(Debug, Clone, Copy)]
pub enum Addition<'a> {
    /// A new member of this size.
    Member(usize),
    /// A subscription or an assignment of this size, which replaces an earlier one.
    Update(usize),
    /// The state of this many share-partitions.
    Queues(usize),
    /// The offsets of a commit.
    Offsets(&'a [OffsetCommitTopic]),
}

/// What a refused client is told, if its response has a message.
pub const REFUSAL: &str = "the coordinator is short of memory, and this user or address has created \
    many groups, offsets or transactional ids; delete unused groups, or raise purlin.memory.bytes";

/// How short the memory for stored state is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Shortage {
    #[default]
    None,
    /// Owners that have exceeded `FREE_BYTES` may add no items.
    Short,
    /// The rule of `Short` applies, and those owners may also be refused a commit that changes an
    /// existing offset's metadata. That happens if the offset has shared its metadata with other
    /// offsets, because the change then needs memory for a separate copy.
    Exhausted,
}

/// Tracks how much stored state each owner has created, and refuses heavy owners in a shortage.
#[derive(Debug, Default)]
pub struct Admission {
    shortage: Mutex<Shortage>,
    usage_by_owner: Mutex<BTreeMap<String, OwnerUsage>>,
}

/// The bytes that one owner has created lately.
#[derive(Debug)]
struct OwnerUsage {
    bytes: usize,
    /// When `bytes` was last due to be halved, or when the owner was first seen.
    halved_ms: i64,
    /// When the owner was last refused.
    refused_ms: Option<i64>,
}

impl OwnerUsage {
    fn was_refused_recently(&self, now_ms: i64) -> bool {
        self.refused_ms.is_some_and(|at| now_ms - at < REFUSAL_SHOWN_MS)
    }
}

impl Admission {
    pub fn set_shortage(&self, shortage: Shortage) {
        *self.shortage.lock() = shortage;
    }

    pub(super) fn shortage(&self) -> Shortage {
        *self.shortage.lock()
    }

    /// Charges one new item to its owner, and returns false if it is refused. `is_nearly_full` says
    /// that the store that would hold the item is nearly full.
    pub fn admit(&self, owner: &str, bytes: usize, is_nearly_full: bool, now_ms: i64) -> bool {
        let mut usage_by_owner = self.usage_by_owner.lock();
        if usage_by_owner.len() >= OWNERS_MAX && !usage_by_owner.contains_key(owner) {
            let least = usage_by_owner.values().map(|usage| usage.bytes).min();
            usage_by_owner.retain(|_, usage| Some(usage.bytes) > least);
        }
        let usage = usage_by_owner.entry(owner.to_owned()).or_insert(OwnerUsage {
            bytes: 0,
            halved_ms: now_ms,
            refused_ms: None,
        });
        while now_ms - usage.halved_ms >= HALF_LIFE_MS {
            (usage.bytes, usage.halved_ms) = (usage.bytes / 2, usage.halved_ms + HALF_LIFE_MS);
        }
        if usage.bytes >= FREE_BYTES && (is_nearly_full || self.shortage() != Shortage::None) {
            if !usage.was_refused_recently(now_ms) {
                // The reason is logged, because most responses carry only an error code.
                purlin_base::warn!(?owner, "refused a request: {REFUSAL}");
            }
            usage.refused_ms = Some(now_ms);
            return false;
        }
        usage.bytes += ITEM_BYTES + bytes;
        true
    }

    /// Lists each owner that has reached `FREE_BYTES`, its bytes, and whether it was refused
    /// lately.
    pub fn heavy_owners(&self, now_ms: i64) -> Vec<(String, usize, bool)> {
        let usage_by_owner = self.usage_by_owner.lock();
        let heavy = usage_by_owner.iter().filter(|(_, usage)| usage.bytes >= FREE_BYTES);
        heavy
            .map(|(owner, usage)| (owner.clone(), usage.bytes, usage.was_refused_recently(now_ms)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_heavy_owner_is_refused_and_only_while_memory_is_short() {
        let admission = Admission::default();
        assert!((0..1500).all(|_| admission.admit("heavy", 0, false, 0)));
        assert!(!admission.admit("heavy", 0, true, 0));
        admission.set_shortage(Shortage::Short);
        assert!((0..2 * OWNERS_MAX).all(|owner| admission.admit(&owner.to_string(), 0, false, 0)));
        assert!(!admission.admit("heavy", 0, false, 0));
        assert_eq!(admission.heavy_owners(0), [("heavy".to_owned(), 1500 * ITEM_BYTES, true)]);
        assert!(admission.admit("heavy", 0, false, HALF_LIFE_MS));
    }
}
