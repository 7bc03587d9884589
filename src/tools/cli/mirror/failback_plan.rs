//! The preview of `purlin mirror failback`: how much it will save and copy for each topic.
//!
//! A failback reverses a mirror, so that the cluster that it copied from (`old`, the old source)
//! copies from this cluster (`new`).

use super::Mirror;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_client_core::Admin;
use purlin_mirror::api::{Command, Settings};
use purlin_mirror::site::{Request, Size, Split, TopicOffsets, Truncation};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::{printable, table};
use purlin_terminal::text::{bytes_for_people, counted};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// What the failback will save and copy for one topic.
#[derive(Serialize)]
pub(super) struct Row {
    topic: String,
    /// The records that only the old source has, which the failback saves to a backup.
    to_save: Size,
    /// The records that the old source then fetches from the new one.
    to_copy: Size,
    /// The number of partitions that keep none of their records at the old source, and are copied
    /// again from the beginning.
    partitions_afresh: usize,
}

/// Returns a row for each topic that has records to save or to copy. `split` has the offsets at
/// which the two clusters' logs diverge.
pub(super) async fn read(
    [old, new]: [&Mirror<'_>; 2],
    settings: &Settings,
    split: &Split,
) -> Result<Vec<Row>, Failure> {
    let truncations: Vec<Truncation> =
        old.query(|| Command::Site(Request::Truncations(split.clone()))).await?;
    for replaced in truncations.iter().filter(|truncation| truncation.is_replaced) {
        warn(&printable(&format!(
            "topic '{}' is replaced and copied afresh, without its tiering and durability configs; \
             to keep it, first run purlin cluster upgrade finalize at the old source",
            replaced.topic
        )));
    }
    let existing = Admin::new(old.cluster.clone()).all_topics().await?.topics;
    let added = (Admin::new(new.cluster.clone()).all_topics().await?.topics.into_iter())
        .filter(|(name, topic)| {
            !topic.internal && settings.selects(name) && !existing.contains_key(name)
        })
        .map(|(name, _)| (name, Vec::new()));
    let copied = truncations
        .iter()
        .map(|truncation| (truncation.topic.clone(), truncation.ends.clone()))
        .chain(added);
    let saved = sizes(old, &split.starts).await?;
    let copied = sizes(new, &copied.collect_tree()).await?;
    let recopied = BTreeMap::of(
        truncations.iter().map(|truncation| (&truncation.topic, truncation.afresh.len())),
    );
    let rows = copied.into_iter().map(|(topic, to_copy)| Row {
        to_save: saved.get(&topic).copied().unwrap_or_default(),
        partitions_afresh: recopied.get(&topic).copied().unwrap_or(0),
        to_copy,
        topic,
    });
    Ok(rows.filter(|row| row.to_save.and(row.to_copy).records > 0).collect())
}

/// Asks the cluster `site` for the size of each topic from the offsets `starts` on.
async fn sizes(
    site: &Mirror<'_>,
    starts: &TopicOffsets,
) -> Result<BTreeMap<String, Size>, Failure> {
    site.query(|| Command::Site(Request::Sizes(starts.clone()))).await
}

fn size_text(size: Size) -> String {
    format!("{} ({})", counted(size.records as usize, "record"), bytes_for_people(size.bytes))
}

pub(super) fn as_text(rows: &[Row]) -> Result<String, Failure> {
    if rows.is_empty() {
        return Ok("the old source has nothing to save, and nothing to copy".to_owned());
    }
    let cells = rows.iter().map(|row| {
        let to_save = size_text(row.to_save);
let to_copy = size_text(row.to_copy);
let recopied = row.partitions_afresh;
        json!({ "topic": row.topic, "to_save": to_save, "to_copy": to_copy, "partitions_afresh": recopied })
    });
    let total =
        |part: fn(&Row) -> Size| size_text(rows.iter().map(part).fold(Size::default(), Size::and));
    Ok(format!(
        "{}the old source has {} to save, and {} to copy",
        table(&["topic", "to_save", "to_copy", "partitions_afresh"], &Vec::from_iter(cells))?,
        total(|row| row.to_save),
        total(|row| row.to_copy)
    ))
}
