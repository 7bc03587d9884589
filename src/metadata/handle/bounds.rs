//! Advances log starts and compaction horizons.

use super::Handle;
use crate::metadata::Error;
use crate::metadata::controller::ControlCall;
use crate::metadata::state::bounds::AdvanceBounds;
use tokio::time::Instant;

impl Handle {
    /// Commits the commands, and waits until they are applied here. The image then shows which
    /// decisions took effect.
    #[doc(hidden)]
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
