//! The text output of `purlin connect describe` and `connect delete`.
//!
//! An instance is one process that runs a pipeline. Stuck records are those that a webhook has
//! failed to accept, and that are being retried.

use purlin_pipelines::{Deleted, Description, Status, Stuck};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{printable, table};
use purlin_terminal::text::counted;
use serde_json::json;

/// Formats the output of `connect describe`.
pub(super) fn description(description: &Description) -> Result<String, Failure> {
    let Description { summary, statuses, positions, partitions } = description;
    let mut fields = Vec::new();
    let mut field = |name: &str, value: &str| fields.push((format!("{name}:"), value.to_owned()));
    field("name", &summary.name);
    field("state", summary.state.as_str());
    field("source", &summary.source);
    field("sink", &summary.sink);
    field("lag", &summary.lag.map_or("-".to_owned(), |lag| format!("{lag} {}", summary.lag_unit)));
    summary.last_commit_ms.iter().for_each(|ms| field("last commit", &time(*ms)));
    summary.newest_record_ms.iter().for_each(|ms| field("newest record", &time(*ms)));
    if summary.uncommitted > 0 {
        field("uncommitted", &counted(summary.uncommitted as usize, "record"));
    }
    let stuck = || statuses.iter().filter_map(|status| status.stuck.as_ref());
    let stuck_records = stuck().map(|stuck| stuck.records).fold(0, u64::saturating_add);
    if stuck_records > 0 {
        field("stuck", &(counted(stuck_records as usize, "record") + &pause_text(stuck())));
    }
    // The longest streak of bad records is shown. Instances whose state differs from the pipeline's
    // are ignored, because an instance that has ended may have been replaced by a working instance.
    let current = statuses.iter().filter(|status| status.state == summary.state);
    let is_paused = stuck().any(|stuck| stuck.is_paused);
    let run = current.filter_map(|status| match is_paused {
        true => status.bad_runs.longest(),
        false => status.long_bad_run(),
    });
    if let Some((source, length)) = run.max_by_key(|(_, length)| *length) {
        let effect = if is_paused { "; paused until the receiver accepts a record" } else { "" };
        field("bad records", &format!("{length} in a row, of {source}{effect}"));
    }
    if let Some(latest) = statuses.first() {
        latest.external_state.iter().for_each(|state| field("also stores", state));
        for (name, value) in &latest.gauges {
            field(&name.replace('_', " "), &value.to_string());
        }
    }
    match (&summary.last_error, summary.last_error_ms) {
        (Some(cause), Some(ms)) => field("last error", &format!("{} {cause}", time(ms))),
        _ => field("last error", "-"),
    }
    let width = fields.iter().map(|(label, _)| label.len()).fold(14, usize::max);
    let mut text = String::new();
    for (label, value) in &fields {
        text.push_str(&format!("{:<width$} {}\n", printable(label), printable(value)));
    }
    let columns = ["instance", "state", "read", "written", "dead_letters", "retries", "updated"];
    let mut tables = vec![table(&columns, &statuses.iter().map(instance).collect::<Vec<_>>())?];
    if !partitions.is_empty() {
        tables.push(table(&["topic", "partition", "offset", "end", "lag"], partitions)?);
    }
    if stuck_records > 0 {
        let rows: Vec<_> = stuck().flat_map(|stuck| &stuck.oldest).map(|row| json!(row)).collect();
        tables.push(table(&["record", "attempts", "cause"], &rows)?);
    }
    if !positions.is_empty() {
        let rows =
            positions.iter().map(|(key, position)| json!({"key": key, "position": position}));
        tables.push(table(&["key", "position"], &rows.collect::<Vec<_>>())?);
    }
    Ok(format!("{text}\n{}", tables.join("\n")))
}

/// The end of the `stuck` line, which says whether and where stuck records have paused reading.
fn pause_text<'a>(stuck: impl Iterator<Item = &'a Stuck>) -> String {
    let blocking: Vec<&Stuck> = stuck.filter(|stuck| stuck.blocks_reading).collect();
    if blocking.is_empty() {
        return String::new();
    }
    if blocking.iter().any(|stuck| stuck.full_partitions.is_empty()) {
        return "; reading is paused, because the buffer is full".to_owned();
    }
    let names: Vec<String> =
        blocking.iter().map(|stuck| stuck.full_partitions.join(", ")).collect();
    format!("; reading is paused where the buffer is full: {}", names.join(", "))
}

/// One instance's row in the table of instances.
fn instance(status: &Status) -> serde_json::Value {
    json!({
        "instance": status.instance,
        "state": status.state,
        "read": status.counts.read,
        "written": status.counts.written,
        "dead_letters": status.counts.dead_letters,
        "retries": status.retries,
        "updated": time(status.updated_ms),
    })
}

/// Formats milliseconds since 1970 as a UTC time in whole seconds.
fn time(ms: i64) -> String {
    jiff::Timestamp::from_second(ms / 1000)
        .map_or_else(|_| ms.to_string(), |timestamp| timestamp.to_string())
}

/// Formats the output of `connect delete`.
pub(super) fn deleted(deleted: &Deleted) -> String {
    let mut text = format!("pipeline '{}' is deleted\n", deleted.name);
    if let Some(removed) = &deleted.removed {
        text.push_str(&format!("also removed: {}\n", printable(removed)));
    }
    if let Some(remaining) = &deleted.remaining {
        text.push_str(&format!("not removed: {}\n", printable(remaining)));
        text.push_str("to remove that too, run: purlin connect delete FILE\n");
    }
    text
}
