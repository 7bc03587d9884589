//! Commits decisions about what is kept: log starts, compaction horizons, mirrors and the bucket.

use super::Handle;
use crate::Error;
use crate::controller::ControlCall;
use crate::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use crate::state::bounds::AdvanceBounds;
use crate::state::{bucket, mirror};
use std::time::Duration;
use tokio::time::Instant;

impl Handle {
    /// Commits a change of a mirror, and waits until it is applied here.
    pub async fn change_mirror(&self, change: mirror::Change) -> Result<(), Error> {
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.commit(ControlCall::Mirror(change), within).await.map(drop)
    }

    /// Commits a change of the bucket's state, and waits until it is applied here.
    pub async fn change_bucket(&self, change: bucket::Change) -> Result<(), Error> {
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.commit(ControlCall::Bucket(change), within).await.map(drop)
    }

    /// Commits the commands, and waits until they are applied here. The image then shows which
    /// decisions took effect.
    pub async fn advance_bounds(
        &self,
        commands: Vec<AdvanceBounds>,
        deadline: Instant,
    ) -> Result<(), Error> {
        for command in commands {
            let within = deadline.saturating_duration_since(Instant::now());
            self.commit(ControlCall::AdvanceBounds(command), within).await?;
        }
        Ok(())
    }
}
