//! A copy of a cluster may take over the tiering bucket. This module keeps that copy from deleting
//! what the original cluster still needs (decision 081).
//!
//! A cluster holds the bucket by its *claim*, a random number that it commits to its metadata and
//! writes to the bucket. A node that finds an unknown claim is *fenced*.
//!
//! A copy of an idle or stopped cluster looks like a restart, and its original then looks like an
//! outdated copy. So one node keeps reading the bucket's claim, and every fenced node writes a
//! *dispute*, which blocks deletions. The bucket also stores a waiting period, the *notice*. It
//! gives the holder time to detect a takeover and write a dispute.
//!
//! Invariant: after its start, a node waits for the stored notice before it deletes records from
//! the bucket. It deletes none while the bucket has another copy's dispute.
//!
//! `Tiering::competitors` holds what this node knows of disputes and of the notice.

use super::competitors::{NOTICE_MS_MAX, dispute_name};
use super::proof::AccessIntent;
use super::{Error, Tiering};
use crate::limits::{BACKOFF_MS_MAX, CHECK_INTERVAL_MS, CLAIM_CHECK_MS};
use purlin_base::types::ClusterId;
use purlin_metadata::state::bucket::Change;
use purlin_remote::{Store, format};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many times the claim is read within one notice, so that some reads may fail.
const CLAIM_READS_PER_NOTICE: u64 = 4;

/// The stored objection of a copy of the cluster that does not hold the bucket.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Dispute {
    /// A number that its author has committed as a claim, and by which it recognises the dispute.
    number: u64,
    /// Whether the dispute stays when its author *leaves*, which is to move to a new prefix of the
    /// bucket for its objects. It stays if the author lost the bucket while running, because the
    /// author is then likely the original. It also stays if it overwrote an earlier dispute,
    /// because the bucket holds only one, and removing it would withdraw the earlier objection too.
    survives_leaving: bool,
}

/// Whose dispute the bucket has.
enum DisputeAuthor {
    None,
    ThisCluster(Dispute),
    /// The dispute is another copy's, or cannot be decoded.
    OtherCopy,
}

impl Tiering {
    /// How long this cluster asks a copy to wait before that copy deletes anything.
    fn notice_ms(&self) -> u64 {
        self.settings(&self.metadata.image()).grace_ms.div_ceil(2).min(NOTICE_MS_MAX)
    }

    /// Returns the notice that the bucket states, and raises it to this cluster's.
    pub(super) async fn read_and_raise_notice(
        &self,
        store: &Store,
        prefix: ClusterId,
    ) -> Result<u64, Error> {
        let stored = store.get(&format!("{prefix}/notice")).await?;
        let previous_ms = stored.map_or(0, |bytes| format::unseal(&bytes).unwrap_or(NOTICE_MS_MAX));
        self.competitors.0.lock().stored_notice_ms = previous_ms;
        self.store_notice(store, prefix, previous_ms.max(self.notice_ms())).await?;
        Ok(previous_ms)
    }

    async fn store_notice(&self, store: &Store, prefix: ClusterId, ms: u64) -> Result<(), Error> {
        if self.competitors.0.lock().stored_notice_ms != ms {
            store.put(&format!("{prefix}/notice"), vec![format::seal(&ms)]).await?;
            self.competitors.0.lock().stored_notice_ms = ms;
        }
        Ok(())
    }

    /// Whether the claim, which was read at `last`, should be read again.
    pub(super) fn is_claim_read_due(&self, last: Instant) -> bool {
        let notice_ms = Some(self.notice_ms()).filter(|ms| *ms > 0).unwrap_or(NOTICE_MS_MAX);
        last.elapsed() >= Duration::from_millis(notice_ms / CLAIM_READS_PER_NOTICE)
    }

    /// Whether records under `prefix` may be deleted, which is false while another copy may need
    /// them. Call it before every such deletion.
    pub async fn may_delete(&self, prefix: ClusterId) -> Result<bool, Error> {
        if self.competitors.blocks_deletions() {
            return Ok(false);
        }
        self.check_claim(prefix, AccessIntent::Write(None)).await?;
        let read_at = self.competitors.0.lock().read_at;
        if read_at.is_none_or(|at| at.elapsed() >= Duration::from_millis(CLAIM_CHECK_MS)) {
            self.refresh_is_disputed(&self.store()?, prefix).await?;
        }
        Ok(!self.competitors.blocks_deletions())
    }

    async fn read_dispute_author(
        &self,
        store: &Store,
        prefix: ClusterId,
    ) -> Result<DisputeAuthor, Error> {
        let Some(bytes) = store.get(&dispute_name(prefix)).await? else {
            return Ok(DisputeAuthor::None);
        };
        let Some(dispute) = format::unseal::<Dispute>(&bytes) else {
            return Ok(DisputeAuthor::OtherCopy);
        };
        let is_ours = || self.metadata.image().state().bucket().has_claim(dispute.number);
        if !is_ours() && !self.competitors.is_disputed() {
            // Another node of this cluster may have just committed the number.
            self.commits.submit(Vec::new()).await?;
        }
        Ok(if is_ours() { DisputeAuthor::ThisCluster(dispute) } else { DisputeAuthor::OtherCopy })
    }

    /// Reads from the bucket whether another copy of the cluster disputes it. The answer is stored
    /// in `competitors`, and returned.
    pub(super) async fn refresh_is_disputed(
        &self,
        store: &Store,
        prefix: ClusterId,
    ) -> Result<bool, Error> {
        let started_at = Instant::now();
        let is_disputed =
            matches!(self.read_dispute_author(store, prefix).await?, DisputeAuthor::OtherCopy);
        let stored_notice_ms = self.competitors.0.lock().stored_notice_ms;
        match (self.competitors.is_disputed(), is_disputed) {
            (false, true) => purlin_base::error!(
                "another copy of this cluster needs the bucket; see `purlin cluster health`"
            ),
            // The dispute is gone. Deletions wait for another notice, so that the other copy can
            // write it again if it still runs.
            (true, false) => {
                self.competitors.delay_deletions(stored_notice_ms.max(self.notice_ms()))
            }
            _ => {}
        }
        let mut dispute_state = self.competitors.0.lock();
        (dispute_state.is_disputed, dispute_state.read_at) = (is_disputed, Some(started_at));
        Ok(is_disputed)
    }

    /// Writes a dispute against the copy that has fenced this node. `lost_bucket_while_running`
    /// says that this node lost the bucket while it was running.
    pub(super) async fn dispute(
        &self,
        store: &Store,
        prefix: ClusterId,
        lost_bucket_while_running: bool,
    ) -> Result<(), Error> {
        let survives_leaving = match self.read_dispute_author(store, prefix).await? {
            DisputeAuthor::ThisCluster(dispute)
                if dispute.survives_leaving || !lost_bucket_while_running =>
            {
                self.competitors.0.lock().dispute_number = Some(dispute.number);
                return Ok(());
            }
            DisputeAuthor::ThisCluster(_) | DisputeAuthor::OtherCopy => true,
            DisputeAuthor::None => lost_bucket_while_running,
        };
        let image = self.metadata.image();
        if image.bucket_prefix() != prefix {
            return Ok(());
        }
        let our_number = self
            .competitors
            .0
            .lock()
            .dispute_number
            .filter(|number| image.state().bucket().has_claim(*number));
        let number = our_number.unwrap_or_else(|| self.random());
        if our_number.is_none() {
            self.commit_bucket_change(Change::Claim { found: None, new: number }).await?;
            self.competitors.0.lock().dispute_number = Some(number);
        }
        Ok(store
            .put(&dispute_name(prefix), vec![format::seal(&Dispute { number, survives_leaving })])
            .await?)
    }

    /// Removes this cluster's dispute, once it has the bucket again. If it stayed, a copy made
    /// later would find the dispute's number in its copied metadata, take the dispute for its own,
    /// and ignore it.
    pub(super) async fn withdraw_dispute(
        &self,
        store: &Store,
        prefix: ClusterId,
    ) -> Result<(), Error> {
        if let DisputeAuthor::ThisCluster(_) = self.read_dispute_author(store, prefix).await? {
            store.remove(&[dispute_name(prefix)]).await?;
        }
        self.competitors.0.lock().dispute_number = None;
        Ok(())
    }

    /// Tells the operator what [`Self::withdraw_dispute_after_leaving`] will do about the holder's
    /// deletions.
    pub(super) async fn describe_dispute_after_leaving(
        &self,
        store: &Store,
        prefix: ClusterId,
    ) -> Result<&'static str, Error> {
        Ok(match self.read_dispute_author(store, prefix).await? {
            DisputeAuthor::None => "the bucket has no objection to such deletions so far",
            DisputeAuthor::ThisCluster(Dispute { survives_leaving: false, .. }) => {
                "it no longer objects to such deletions"
            }
            DisputeAuthor::ThisCluster(_) | DisputeAuthor::OtherCopy => {
                "the objection to such deletions stays, until the owner runs \
                 `purlin cluster bucket adopt --yes`"
            }
        })
    }

    /// Removes this cluster's dispute under the prefix that it has left, so that the holder can
    /// delete again, unless the dispute has `survives_leaving`. A failure is only logged, because
    /// the holder's health report tells the operator how to go on.
    pub(super) async fn withdraw_dispute_after_leaving(
        &self,
        store: &Store,
        former_prefix: ClusterId,
    ) {
        let Some(our_number) = self.competitors.0.lock().dispute_number else { return };
        let removal = async {
            let stored = store
                .get(&dispute_name(former_prefix))
                .await?
                .and_then(|bytes| format::unseal(&bytes));
            if stored.is_some_and(|dispute: Dispute| {
                dispute.number == our_number && !dispute.survives_leaving
            }) {
                store.remove(&[dispute_name(former_prefix)]).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = removal.await {
            purlin_base::warn!(%error, "cannot withdraw the objection under the former prefix");
        }
    }

    /// Reads the claim and the dispute now and then, also while the cluster is idle.
    pub(super) async fn watch(&self, store: &Store, prefix: ClusterId) {
        let mut last = Instant::now();
        let mut has_failed = false;
        loop {
            sleep(Duration::from_millis(if has_failed {
                BACKOFF_MS_MAX
            } else {
                CHECK_INTERVAL_MS
            }))
            .await;
            let is_keeper = self.metadata.image().bucket_keeper() == Some(self.host.node);
            let is_disputed = self.competitors.is_disputed();
            // Normally only the keeper reads, which is the node that writes the bucket's catalog of
            // the cluster's objects. During a dispute every node does, so that its health report
            // soon shows when the dispute has ended.
            let is_due = has_failed
                || ((is_keeper || is_disputed) && self.is_claim_read_due(last))
                || (is_disputed && last.elapsed() >= Duration::from_millis(BACKOFF_MS_MAX));
            if !is_due {
                continue;
            }
            last = Instant::now();
            let read = async {
                self.check_claim(prefix, AccessIntent::Watch).await?;
                self.refresh_is_disputed(store, prefix).await?;
                // While deletions are blocked, the stored notice is not replaced by this cluster's,
                // which may be shorter. A node that starts now would wait only for the shorter one,
                // and could delete records before the other copy has written its dispute.
                if self.competitors.blocks_deletions() {
                    return Ok(());
                }
                self.store_notice(store, prefix, self.notice_ms()).await
            };
            let failure =
                read.await.err().filter(Error::is_unavailable).map(|error| error.to_string());
            let is_repeated = std::mem::replace(&mut has_failed, failure.is_some());
            self.access.lock().claim_read_error = failure.filter(|_| is_repeated);
        }
    }
}
