//! Finds out which snapshots pipelines have written, and which ones upkeep may expire. *Upkeep* is
//! the sink's maintenance of an Iceberg table: it expires snapshots, and deletes their files.
//!
//! The snapshots of other engines stay unless the user allows their expiry, by the setting
//! `expire_history` or by giving the table a limit for its history. While such a snapshot stays,
//! every later snapshot stays too, because a time-travel query cannot reach a snapshot across a gap
//! in the history.

use super::metadata::{Metadata, Snapshot, Update};
use super::references::References;
use super::retention::{self, AGE_PROPERTY, COUNT_PROPERTY, DAY_MS};
use super::view::{POSITION_PREFIX, TableView};
use crate::commit::FileNames;
use crate::store::is_below;
use purlin_base::ordered::SortDyn as _;
use purlin_pipelines::Error;

/// The longest pause between two snapshots that is trusted. A longer pause may only mean that the
/// clock has jumped ahead. Quiet weekends and daily runs stay below it.
const USUAL_PAUSE_MS_MAX: i64 = 7 * DAY_MS;

/// What upkeep may delete from one version of a table.
pub(super) struct HistoryOwnership {
    /// The naming scheme of the files of each pipeline that has written to the table.
    pipelines: Vec<FileNames>,
    /// Whether the user lets upkeep expire the snapshots of other engines.
    may_expire_foreign: bool,
}

impl HistoryOwnership {
    /// `setting` is the value of `expire_history`.
    pub(super) fn of(view: &TableView, setting: Option<bool>) -> Self {
        let metadata = view.metadata();
        let table = metadata.string("table-uuid");
        let names = metadata.properties().filter_map(|(key, _)| key.strip_prefix(POSITION_PREFIX));
        let has_limit =
            [AGE_PROPERTY, COUNT_PROPERTY].iter().any(|key| metadata.property(key).is_some());
        Self {
            pipelines: names
                .map(|name| FileNames::new(name, &table, 0, &view.access.instance))
                .collect(),
            may_expire_foreign: setting.unwrap_or(has_limit),
        }
    }

    /// Whether a pipeline wrote the file.
    pub(super) fn is_written_by_pipeline(&self, url: &str) -> bool {
        self.pipelines.iter().any(|names| names.label(url).is_some())
    }

    /// Whether a file may be deleted once expiry has removed the last snapshot that led to it.
    /// Files outside the table's `location` never are, because they were imported, and have other
    /// users.
    pub(super) fn may_delete(&self, url: &str, location: &str) -> bool {
        is_below(url, location) && (self.may_expire_foreign || self.is_written_by_pipeline(url))
    }

    /// The snapshots that other engines have written.
    pub(super) fn foreign<'a>(
        &'a self,
        metadata: &'a Metadata,
    ) -> impl Iterator<Item = &'a Snapshot> {
        let snapshots = metadata.snapshots().iter().map(|snapshot| &**snapshot);
        snapshots.filter(|snapshot| !self.is_written_by_pipeline(&snapshot.manifest_list))
    }

    /// The time that expiry uses as the present, normally `now_ms`. A long pause between two
    /// snapshots may mean that the clock has jumped ahead, which would expire all earlier snapshots
    /// at once. So the pause is subtracted from `now_ms` for as long as the snapshot after the
    /// pause is within the age limit.
    pub(super) fn expiry_reference_ms(&self, metadata: &Metadata, now_ms: i64) -> i64 {
        let recent_from = now_ms.saturating_sub(retention::age_ms(metadata));
        let mut snapshots = metadata.snapshots().to_vec();
        snapshots.sort_dyn_by_key(|snapshot| snapshot.sequence);
        let pause_ms = snapshots.windows(2).rev().find_map(|pair| {
            let pause_ms = pair[1].timestamp_ms.saturating_sub(pair[0].timestamp_ms);
            let is_recent = (recent_from..=now_ms).contains(&pair[1].timestamp_ms);
            (is_recent
                && pause_ms > USUAL_PAUSE_MS_MAX
                && self.is_written_by_pipeline(&pair[0].manifest_list))
            .then_some(pause_ms)
        });
        now_ms.saturating_sub(pause_ms.unwrap_or(0))
    }

    /// The sequence number of the oldest snapshot of another engine, from which on no snapshot may
    /// expire. It is `None` if there is no such snapshot, or if those may expire.
    pub(super) fn kept_from(&self, metadata: &Metadata) -> Option<i64> {
        if self.may_expire_foreign {
            return None;
        }
        self.foreign(metadata).map(|snapshot| snapshot.sequence).min()
    }
}

/// What `purlin connect check` says about the snapshots of other engines, if there are any.
pub(super) async fn describe_foreign_snapshots(
    view: &TableView,
    setting: Option<bool>,
) -> Option<String> {
    let ownership = HistoryOwnership::of(view, setting);
    let before = view.metadata();
    let foreign = ownership.foreign(before).count();
    if foreign == 0 || before.flag("gc.enabled") == Some(false) {
        return None;
    }
    let mut after = before.clone();
    let now_ms = view.access.instance.now_ms();
    loop {
        let updates: Vec<Update> = retention::expire(&after, now_ms, None);
        if updates.is_empty() {
            break;
        }
        after.apply(&updates, now_ms);
    }
    let expired = foreign - ownership.foreign(&after).count();
    // A failure to read old snapshots is only mentioned in the text. It would not stop the
    // pipeline, so it must not fail the check.
    let files = match if expired > 0 { count_unreferenced_files(view, &after).await } else { Ok(0) }
    {
        Ok(count) => format!("{count} data files"),
        Err(error) => format!("data files that cannot be counted ({error})"),
    };
    let loss = format!("expire {expired} of them now, and delete {files}");
    Some(if ownership.may_expire_foreign {
        format!(
            "snapshots of other engines: {foreign}; upkeep will {loss}; to keep them, set `expire_history = false`"
        )
    } else {
        format!(
            "snapshots of other engines: {foreign}; they stay, and so do all later ones; `expire_history = true` would {loss}"
        )
    })
}

/// Counts the data files that would be deleted if the table kept only the snapshots of `after`.
async fn count_unreferenced_files(view: &TableView, after: &Metadata) -> Result<usize, Error> {
    let mut references = References::default();
    let location = view.location();
    while !references.read_new_snapshots(&view.access.store, view.metadata()).await? {}
    let unreferenced = references.release(after).into_iter().flat_map(|(_, files)| files);
    Ok(unreferenced.filter(|url| is_below(url, &location) && !url.ends_with(".avro")).count())
}
