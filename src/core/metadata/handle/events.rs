//! Records events, and answers queries about the cluster's history.

use super::Handle;
use crate::controller::ControlCall;
use crate::journal;
use crate::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use crate::state::events::{Cause, Draft};
use purlin_admin_api::events::{Page, Query, SubjectKind, kind};
use purlin_base::env::spawn;
use purlin_base::types::version::{FEATURE_NAME, Feature, MetadataVersion};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a batch of events, in which a burst gathers into the next one.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a batch that was not committed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Handle {
    /// Records a change outside the metadata. The call neither waits nor fails.
    pub fn record(&self, cause: Cause, draft: Draft) {
        self.0.proposer.journal.record(cause, draft);
    }

    /// The events that match a query, among those for which `may_see` holds.
    #[must_use]
    pub fn events(&self, query: &Query, may_see: &dyn Fn(&Draft) -> bool) -> Page {
        let image = self.image();
        let version = image.state().metadata_version();
        Page {
            unrecorded: self.0.proposer.journal.unrecorded(),
            disabled: version.require(Feature::EventHistory, "the history of events").err(),
            ..image.state().history().page(query, may_see)
        }
    }

    /// Records the upgrade that began the history, if the version was `earlier` until now. The
    /// upgrade's own entry has no origin, because the previous release must be able to read it.
    pub(super) fn record_upgrade(&self, earlier: MetadataVersion) {
        let image = self.image();
        if earlier == MetadataVersion::PREVIOUS && journal::is_enabled(&image) {
            let draft = Draft::new(kind::VERSION_CHANGED, SubjectKind::Cluster, "");
            let later = image.state().metadata_version();
            let draft = draft.detail(FEATURE_NAME).was(Some(earlier)).became(Some(later));
            self.record(Cause::current(), draft);
        }
    }

    /// Commits the queued events, until the engine ends.
    pub(super) fn commit_queued_events(&self) {
        let journal = Arc::clone(&self.0.proposer.journal);
        let inner = Arc::downgrade(&self.0);
        let committing = async move {
            loop {
                let batch = journal.next_batch().await;
                let count = batch.len();
                let Some(inner) = inner.upgrade() else { return };
                let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
                let outcome = inner.channel.commit(ControlCall::RecordEvents(batch), within).await;
                drop(inner);
                match outcome {
                    Ok(_) => {
                        journal.confirm(count);
                        tokio::time::sleep(BATCH_PAUSE).await;
                    }
                    Err(error) => {
                        purlin_base::debug!(%error, "events were not recorded; trying again");
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
        };
        // This channel is watched only because it closes when the engine ends.
        let mut roles = self.0.proposer.raft.role_changes();
        spawn::spawn("metadata events", async move {
            tokio::select! {
                biased;
                () = async { while roles.changed().await.is_ok() {} } => {}
                () = committing => {}
            }
        });
    }
}
