//! Distinguishes a user whose password has changed from one who was deleted and created again.
//!
//! A client's logged-in session survives a new password, but not a deletion. A node may apply a
//! user's deletion and re-creation in one step. Comparing the credentials before and after that
//! step would show only what looks like a new password.

use rpds::RedBlackTreeMapSync as Map;
use std::hash::{Hash, Hasher};

/// The creations and deletions of users that one process has seen. This is not replicated, so any
/// two `Accounts` compare as equal, and do not make the replicated state of nodes differ.
#[derive(Debug, Clone, Default)]
pub(super) struct Accounts {
    /// How many users this process has seen deleted.
    deletions: u64,
    /// For each user, the number of deletions before its creation.
    created_after: Map<String, u64>,
}

impl Accounts {
    pub(super) fn create_if_missing(&mut self, user: &str) {
        if !self.created_after.contains_key(user) {
            self.created_after.insert_mut(user.to_owned(), self.deletions);
        }
    }

    pub(super) fn delete(&mut self, user: &str) {
        self.deletions += u64::from(self.created_after.remove_mut(user));
    }

    /// Whether the user existed in `earlier`, and has not been deleted since.
    pub(super) fn is_same_account(&self, user: &str, earlier: &Self) -> bool {
        let creations = self.created_after.get(user).zip(earlier.created_after.get(user));
        creations.is_some_and(|(now, before)| now == before)
    }

    pub(super) fn has_no_deletions_since(&self, earlier: &Self) -> bool {
        self.deletions == earlier.deletions
    }
}

impl PartialEq for Accounts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Accounts {}

impl Hash for Accounts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
