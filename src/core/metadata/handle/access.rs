//! Changes ACLs, users and quotas.

use super::Handle;
use crate::controller::ControlCall;
use crate::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use crate::{Error, proposer};
use purlin_security::access::{Change, DecoyKey};
use std::time::Duration;

impl Handle {
    /// Commits validated changes as one entry, and waits until it is applied here. Without changes,
    /// it only brings this node's image up to date.
    pub async fn alter_access(&self, mut changes: Vec<Change>) -> Result<(), Error> {
        let image = self.image();
        let sets_password =
            changes.iter().any(|change| matches!(change, Change::SetCredential { .. }));
        if sets_password && image.state().access().decoy_key().is_none() {
            changes.push(Change::SetDecoyKey(Some(DecoyKey::generate())));
        }
        proposer::check_size(&changes)?;
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.commit(ControlCall::AlterAccess(changes), within).await.map(drop)
    }

    /// Whether a restart may have undone a change of ACLs or users: the log holds one that this
    /// process has not applied yet. Until it has, the image may allow what was revoked.
    pub fn has_outdated_access(&self) -> bool {
        !self.has_caught_up() && !self.0.proposer.publisher.has_applied_access()
    }
}
