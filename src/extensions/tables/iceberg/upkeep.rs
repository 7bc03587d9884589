//! Maintains an Iceberg table in *rounds*. Each round expires snapshots, and deletes the files that
//! are no longer needed. A file is *dead* in two cases:
//!
//! - A snapshot referenced the file, and no snapshot in the committed metadata still does.
//! - An earlier epoch of this pipeline wrote the file, and no snapshot references it now that the
//!   current epoch is committed. Such a file is an *orphan*.
//!
//! An *epoch* is a number that a writer of the pipeline raises to fence earlier writers.

use super::catalog::PRUNE_PROPERTY;
use super::history::HistoryOwnership;
use super::metadata::Update;
use super::references::References;
use super::retention::{self, EXPIRED_MAX};
use super::view::TableView;
use crate::commit::{FileNames, Position, stop_error};
use purlin_pipelines::Error;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A round is due after this many new snapshots, or after `ROUND_INTERVAL`. It does not follow
/// every commit, because it walks the table's whole history.
const ROUND_SNAPSHOTS: i64 = 50;
const ROUND_INTERVAL: Duration = Duration::from_secs(30);

/// The least time between two warnings. It is also the pause before a failed sweep (the search for
/// orphans) or a failed merge of manifests is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// The state of a table's maintenance, which expires snapshots and deletes unreferenced files.
#[derive(Default)]
pub(super) struct Upkeep {
    /// The setting `expire_history`, which says whether upkeep may expire the snapshots of other
    /// engines.
    expires_history: Option<bool>,
    /// Whether the warning that the history grows without a limit has been logged.
    has_warned_of_history: bool,
    /// The files of each snapshot, for the snapshots that have been read so far.
    references: References,
    /// The snapshots that this writer has tried to expire since it last deleted files. Each is
    /// identified by the URL of its manifest list.
    expired_manifest_lists: BTreeSet<String>,
    /// Whether the orphaned files of earlier epochs have been deleted.
    has_deleted_orphans: bool,
    /// When the last search for orphans began.
    last_sweep: Option<Instant>,
    /// When merging the table's manifests last failed.
    last_failed_merge: Option<Instant>,
    /// The last warning, until `take_warning` hands it out.
    warning: Option<String>,
    /// When the last round ended, and the table's sequence number at its start.
    last_round: Option<(Instant, i64)>,
    last_warned_at: Option<Instant>,
}

impl Upkeep {
    pub(super) fn set_expires_history(&mut self, setting: Option<bool>) {
        self.expires_history = setting;
    }

    /// Runs a round if one is due or `is_last` is set, and returns whether there is more to do at
    /// once. Fails only if the writer cannot go on.
    pub(super) async fn step(
        &mut self,
        view: &mut TableView,
        expected_position: &Position,
        names: &FileNames,
        is_last: bool,
    ) -> Result<bool, Error> {
        let sequence = view.metadata().number("last-sequence-number");
        let is_due = |(time, then): (Instant, i64)| {
            time.elapsed() >= ROUND_INTERVAL || sequence - then >= ROUND_SNAPSHOTS
        };
        let mut has_more = false;
        if is_last || self.last_round.is_none_or(is_due) {
            has_more = Box::pin(self.round(view, expected_position, names)).await?;
            self.last_round = (!has_more).then(|| (Instant::now(), sequence));
        }
        self.warn_on_error(view.prune().await);
        Ok(has_more)
    }

    /// Schedules another search for orphaned files, because a new epoch has begun.
    pub(super) fn schedule_sweep(&mut self) {
        (self.has_deleted_orphans, self.last_sweep, self.last_round) = (false, None, None);
    }

    /// Whether manifests may be merged, which is so unless a merge has failed recently.
    pub(super) fn may_merge(&self) -> bool {
        self.last_failed_merge.is_none_or(|time| time.elapsed() >= RETRY_INTERVAL)
    }

    pub(super) fn postpone_merging(&mut self, error: &Error) {
        self.last_failed_merge = Some(Instant::now());
        self.warn(format!("manifests stay unmerged for now: {error}"));
    }

    /// Deletes the table's old metadata files, without running a round.
    pub(super) async fn prune(&mut self, view: &mut TableView) {
        if let Err(error) = view.prune().await {
            self.warn(format!(
                "old metadata files stay for now: {error}; to keep them, set the table's property {PRUNE_PROPERTY} to false"
            ));
        }
    }

    /// Runs one round, and returns whether there is more to do at once. Fails if the table's stored
    /// position shows that another writer has taken over.
    async fn round(
        &mut self,
        view: &mut TableView,
        expected_position: &Position,
        names: &FileNames,
    ) -> Result<bool, Error> {
        let may_delete = |view: &TableView| view.metadata().flag("gc.enabled") != Some(false);
        // A read error is ignored here, because a snapshot that cannot be read must still expire.
        // If the error persists, `delete_dead_files` meets it again after the expiry.
        if may_delete(view)
            && self.references.read_new_snapshots(&view.access.store, view.metadata()).await
                == Ok(false)
        {
            return Ok(true);
        }
        view.reload().await?;
        expected_position.check(view.position()).map_err(stop_error)?;
        let before = view.metadata().snapshots().len();
        if may_delete(view) {
            self.expire(view).await?;
        }
        view.access.catalog.publish().await?;
        expected_position.check(view.position()).map_err(stop_error)?;
        if !may_delete(view) {
            return Ok(false);
        }
        let deleted = self.delete_dead_files(view, names).await;
        Ok(self.warn_on_error(deleted) == Some(false)
            || view.metadata().snapshots().len() + EXPIRED_MAX <= before)
    }

    /// Commits the expiry of snapshots, without adding a snapshot or changing the pipeline's
    /// position (its epoch and offsets, which the table stores). After a failure, the next round
    /// tries again.
    async fn expire(&mut self, view: &mut TableView) -> Result<(), Error> {
        let ownership = HistoryOwnership::of(view, self.expires_history);
        let kept_from = ownership.kept_from(view.metadata());
        let now_ms = view.access.instance.now_ms();
        let updates = retention::expire(
            view.metadata(),
            ownership.expiry_reference_ms(view.metadata(), now_ms),
            kept_from,
        );
        let Some(Update::RemoveSnapshots(ids)) = updates.last() else {
            if kept_from.is_some() {
                self.warn_of_unbounded_history(view, now_ms);
            }
            return Ok(());
        };
        let foreign = ownership
            .foreign(view.metadata())
            .filter(|snapshot| ids.contains(&snapshot.id))
            .count();
        let lists = view
            .metadata()
            .snapshots()
            .iter()
            .filter(|snapshot| ids.contains(&snapshot.id))
            .map(|snapshot| &snapshot.manifest_list);
        self.expired_manifest_lists.extend(lists.filter(|url| self.references.has(url)).cloned());
        if self.warn_on_error(view.commit_metadata(&updates).await) != Some(true) {
            view.reload().await?;
        } else if foreign > 0 {
            purlin_base::warn!(
                "snapshots of other engines have expired from {}: {foreign}",
                view.access.name
            );
        }
        Ok(())
    }

    /// Warns once that the table's history grows without a limit.
    fn warn_of_unbounded_history(&mut self, view: &TableView, now_ms: i64) {
        if !self.has_warned_of_history
            && !retention::expire(view.metadata(), now_ms, None).is_empty()
        {
            self.has_warned_of_history = true;
            purlin_base::warn!(
                "{} keeps all snapshots since the first of another engine, so its commits get slower; expire them \
                 with that engine, or set `expire_history = true`, for which `purlin connect check` says what would go",
                view.access.name
            );
        }
    }

    /// Deletes the dead files. Returns `false` if more snapshots must be read first.
    async fn delete_dead_files(
        &mut self,
        view: &TableView,
        names: &FileNames,
    ) -> Result<bool, Error> {
        let store = &view.access.store;
        if !self.references.read_new_snapshots(store, view.metadata()).await? {
            return Ok(false);
        }
        let location = view.location();
        let expired_manifest_lists = std::mem::take(&mut self.expired_manifest_lists);
        let mut unreferenced = Vec::new();
        let ownership = HistoryOwnership::of(view, self.expires_history);
        for (list, mut files) in self.references.release(view.metadata()) {
            // Files that this pipeline did not write are deleted only if this writer expired the
            // snapshot. Another engine that expires a snapshot may mean to keep its files.
            files.retain(|url| {
                names.label(url).is_some()
                    || (expired_manifest_lists.contains(&list)
                        && ownership.may_delete(url, &location))
            });
            unreferenced.append(&mut files);
        }
        // If this fails, the sweep of the next epoch deletes the files that this pipeline wrote.
        store.remove(&unreferenced).await?;
        let is_due = self.last_sweep.is_none_or(|time| time.elapsed() >= RETRY_INTERVAL);
        if is_due && !self.has_deleted_orphans {
            self.last_sweep = Some(Instant::now());
            let is_orphan = |url: &str| names.is_of_earlier_epoch(url) && !self.references.has(url);
            for directory in [view.data_directory(), view.manifest_directory()] {
                store
                    .remove_unfinished(&directory, &|name| names.is_of_earlier_epoch(name))
                    .await?;
                store.remove(&store.list(&directory, &is_orphan).await?).await?;
            }
            self.has_deleted_orphans = true;
        }
        Ok(true)
    }

    pub(super) fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    /// Turns an error into a warning, so that rows keep flowing while upkeep fails, for example
    /// without the right to delete.
    fn warn_on_error<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        if let Err(error) = &result {
            self.warn(format!(
                "old snapshots or files stay for now: {error}; if others maintain the table, set `maintain = false`"
            ));
        }
        result.ok()
    }

    /// Logs the warning and keeps it for `take_warning`, unless another was logged recently.
    fn warn(&mut self, warning: String) {
        if self.last_warned_at.is_none_or(|time| time.elapsed() >= RETRY_INTERVAL) {
            self.last_warned_at = Some(Instant::now());
            purlin_base::warn!("{warning}");
            self.warning = Some(warning);
        }
    }
}
