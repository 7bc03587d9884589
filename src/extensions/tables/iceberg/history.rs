//! Whose history a table has, and whether upkeep may expire it.
//!
//! The snapshots of other engines stay unless the user has handed them over, by the setting
//! `expire_history` or by giving the table a limit for its history. Until then, every snapshot after
//! one of theirs stays too, because time travel cannot cross a gap.

use super::metadata::{Metadata, Snapshot, Update};
use super::references::References;
use super::retention::{self, AGE_PROPERTY, COUNT_PROPERTY, DAY_MS};
use super::view::{POSITION_PREFIX, View};
use crate::commit::Names;
use crate::store::is_below;
use purlin_base::ordered::SortDyn as _;
use purlin_pipelines::Error;

/// The longest pause between snapshots that is taken for real, and not for a jump of the clock.
/// Quiet weekends and daily runs stay below it.
const USUAL_PAUSE_MS_MAX: i64 = 7 * DAY_MS;

/// What upkeep may delete from one version of a table.
pub(super) struct Custody {
    /// The file names of every pipeline that has written to the table.
    pipelines: Vec<Names>,
    /// Whether the user lets upkeep expire the snapshots of other engines.
    is_handed_over: bool,
}

impl Custody {
    /// `setting` is the value of `expire_history`.
    pub(super) fn of(view: &View, setting: Option<bool>) -> Self {
        let metadata = view.metadata();
        let table = metadata.string("table-uuid");
        let names = metadata.properties().filter_map(|(key, _)| key.strip_prefix(POSITION_PREFIX));
        let has_limit =
            [AGE_PROPERTY, COUNT_PROPERTY].iter().any(|key| metadata.property(key).is_some());
        Self {
            pipelines: names
                .map(|name| Names::new(name, &table, 0, &view.access.instance))
                .collect(),
            is_handed_over: setting.unwrap_or(has_limit),
        }
    }

    /// Whether a pipeline wrote the file.
    pub(super) fn is_ours(&self, url: &str) -> bool {
        self.pipelines.iter().any(|names| names.label(url).is_some())
    }

    /// Whether a file may be deleted once expiry has removed the last snapshot that led to it.
    /// Imported files, which are elsewhere, have other users.
    pub(super) fn may_delete(&self, url: &str, location: &str) -> bool {
        is_below(url, location) && (self.is_handed_over || self.is_ours(url))
    }

    /// The snapshots that other engines have written.
    pub(super) fn foreign<'a>(
        &'a self,
        metadata: &'a Metadata,
    ) -> impl Iterator<Item = &'a Snapshot> {
        let snapshots = metadata.snapshots().iter().map(|snapshot| &**snapshot);
        snapshots.filter(|snapshot| !self.is_ours(&snapshot.manifest_list))
    }

    /// The time from which the ages of snapshots are measured. A long pause between snapshots may
    /// be a clock that has jumped ahead, so it is subtracted until the snapshot after it has
    /// reached the age limit.
    pub(super) fn time_of_expiry(&self, metadata: &Metadata, now_ms: i64) -> i64 {
        let recent_from = now_ms.saturating_sub(retention::age_ms(metadata));
        let mut snapshots = metadata.snapshots().to_vec();
        snapshots.sort_dyn_by_key(|snapshot| snapshot.sequence);
        let pause_ms = snapshots.windows(2).rev().find_map(|pair| {
            let pause_ms = pair[1].timestamp_ms.saturating_sub(pair[0].timestamp_ms);
            let is_recent = (recent_from..=now_ms).contains(&pair[1].timestamp_ms);
            (is_recent && pause_ms > USUAL_PAUSE_MS_MAX && self.is_ours(&pair[0].manifest_list))
                .then_some(pause_ms)
        });
        now_ms.saturating_sub(pause_ms.unwrap_or(0))
    }

    /// The sequence number from which on every snapshot stays.
    pub(super) fn kept_from(&self, metadata: &Metadata) -> Option<i64> {
        if self.is_handed_over {
            return None;
        }
        self.foreign(metadata).map(|snapshot| snapshot.sequence).min()
    }
}

/// What `check` says about the snapshots of other engines, if there are any.
pub(super) async fn outlook(view: &View, setting: Option<bool>) -> Option<String> {
    let custody = Custody::of(view, setting);
    let before = view.metadata();
    let foreign = custody.foreign(before).count();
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
    let expired = foreign - custody.foreign(&after).count();
    // A run works without the files of old snapshots, so `check` does too.
    let files = match if expired > 0 { dead_files(view, &after).await } else { Ok(0) } {
        Ok(count) => format!("{count} data files"),
        Err(error) => format!("data files that cannot be counted ({error})"),
    };
    let loss = format!("expire {expired} of them now, and delete {files}");
    Some(if custody.is_handed_over {
        format!(
            "snapshots of other engines: {foreign}; upkeep will {loss}; to keep them, set `expire_history = false`"
        )
    } else {
        format!(
            "snapshots of other engines: {foreign}; they stay, and so do all later ones; `expire_history = true` would {loss}"
        )
    })
}

/// The number of data files that go if the table keeps only the snapshots of `after`.
async fn dead_files(view: &View, after: &Metadata) -> Result<usize, Error> {
    let mut references = References::default();
    let location = view.location();
    while !references.follow(&view.access.store, view.metadata()).await? {}
    let dead = references.release(after).into_iter().flat_map(|(_, files)| files);
    Ok(dead.filter(|url| is_below(url, &location) && !url.ends_with(".avro")).count())
}
