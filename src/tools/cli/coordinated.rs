//! Checks that a list of groups or transactions is complete. Each node lists only what it
//! coordinates, so a missing coordinator would shorten the list without an error.

use purlin_client_core::Admin;
use purlin_terminal::failure::Failure;

/// A kind of item that coordinators manage.
#[derive(Clone, Copy)]
pub(super) enum CoordinatedKind {
    Groups,
    Transactions,
}

impl CoordinatedKind {
    /// Fails if a partition of the internal topic that stores these items has no leader.
    pub(super) async fn ensure_complete(self, admin: &Admin) -> Result<(), Failure> {
        // All topics are listed, because naming the internal topic would count as a denied request
        // for a user who may not see it.
        let topics = admin.all_topics().await?;
        let (leaderless, kind_name) = match self {
            Self::Groups => (topics.absent_group_coordinators(), "groups"),
            Self::Transactions => (topics.absent_transaction_coordinators(), "transactions"),
        };
        if leaderless.is_empty() {
            return Ok(());
        }
        Err(Failure::new(
            format!(
                "this list may be incomplete: a partition that stores {kind_name} has no leader"
            ),
            "purlin cluster health",
        ))
    }
}
