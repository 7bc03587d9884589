//! Logs and counts changes of groups. The changes are derived from the records that the group
//! coordinator writes, so that its state machine does no logging itself.

use super::group::record::share::ShareRecord;
use super::group::record::streams::StreamsRecord;
use super::group::record::{ClassicGroupValue, Record};
use super::machine::EncodedRecord;
use crate::limits::LOGGED_CHANGES_MAX;
use purlin_base::metrics;

/// The most members that the log line of a rebalance names.
const LOGGED_MEMBERS_MAX: usize = 10;
/// Bytes of a group name or client id that a log line shows.
const LOGGED_NAME_BYTES_MAX: usize = 256;

/// Logs the group changes in the records that the coordinator's state machine wrote in one step,
/// and counts rebalances.
pub(super) fn report(records: &[EncodedRecord]) {
    // A `Target` record holds a group's new target assignment, so it counts as a rebalance.
    let mut logged = 0;
    for EncodedRecord { key, value } in records.iter().filter(|record| !record.is_offset()) {
        let Ok(Some(record)) = Record::decode(key.clone(), value.clone()) else {
            if let Ok(Some((group, record))) = ShareRecord::decode(key.clone(), value.clone()) {
                if matches!(record, ShareRecord::Target(Some(_))) {
                    metrics::group_rebalanced("share");
                }
                logged += usize::from(logged < LOGGED_CHANGES_MAX && log_share(&group, &record));
            } else if let Ok(Some((group, record))) =
                StreamsRecord::decode(key.clone(), value.clone())
            {
                if matches!(record, StreamsRecord::Target(Some(_))) {
                    metrics::group_rebalanced("streams");
                }
                logged += usize::from(logged < LOGGED_CHANGES_MAX && log_streams(&group, &record));
            }
            continue;
        };
        match &record {
            Record::ClassicGroup { value: Some(value), .. } if !value.members.is_empty() => {
                metrics::group_rebalanced("classic");
            }
            Record::Target { value: Some(_), .. } => metrics::group_rebalanced("consumer"),
            _ => {}
        }
        if logged < LOGGED_CHANGES_MAX && log_classic_or_consumer(&record) {
            logged += 1;
        }
    }
}

/// Logs a record of a classic or consumer group. Returns whether it wrote a line.
fn log_classic_or_consumer(record: &Record) -> bool {
    match record {
        Record::ClassicGroup { group, value: Some(value) } if value.members.is_empty() => {
            purlin_base::info!(
                group = truncated(group),
                generation = value.generation,
                "group is empty"
            );
        }
        Record::ClassicGroup { group, value: Some(value) } => purlin_base::info!(
            group = truncated(group),
            generation = value.generation,
            members = value.members.len(),
            clients = describe_clients(value),
            "group rebalanced"
        ),
        Record::Target { group, value: Some(value) } => {
            purlin_base::info!(group = truncated(group), epoch = value.epoch, "group rebalanced");
        }
        Record::Member { group, member, value: Some(value) } => purlin_base::info!(
            group = truncated(group),
            member = truncated(member),
            client_id = truncated(&value.client_id),
            peer = value.client_host.trim_start_matches('/'),
            "group member joined or changed its subscription"
        ),
        Record::Member { group, member, value: None } => {
            purlin_base::info!(
                group = truncated(group),
                member = truncated(member),
                "group member left"
            );
        }
        // The line names the protocol, because a group that only switches protocols is also logged
        // as removed under its old one.
        Record::ClassicGroup { group, value: None } => {
            purlin_base::info!(group = truncated(group), protocol = "classic", "group removed");
        }
        Record::ConsumerGroup { group, value: None } => {
            purlin_base::info!(group = truncated(group), protocol = "consumer", "group removed");
        }
        _ => return false,
    }
    true
}

/// As `log_classic_or_consumer`, for a share group.
fn log_share(group: &str, record: &ShareRecord) -> bool {
    let group = truncated(group);
    match record {
        ShareRecord::Target(Some(value)) => {
            purlin_base::info!(group, epoch = value.epoch, "group rebalanced")
        }
        ShareRecord::Member(member, Some(value)) => purlin_base::info!(
            group,
            member = truncated(member),
            client_id = truncated(&value.client_id),
            peer = value.client_host.trim_start_matches('/'),
            "group member joined or changed its subscription"
        ),
        ShareRecord::Member(member, None) => {
            purlin_base::info!(group, member = truncated(member), "group member left")
        }
        ShareRecord::Group(None) => purlin_base::info!(group, protocol = "share", "group removed"),
        _ => return false,
    }
    true
}

/// The first members, as `client id@address`.
fn describe_clients(group: &ClassicGroupValue) -> String {
    let shown = group.members.iter().take(LOGGED_MEMBERS_MAX).map(|member| {
        format!("{}@{}", truncated(&member.client_id), member.client_host.trim_start_matches('/'))
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Truncates a name for the log, because clients choose names of up to 32 KiB.
fn truncated(name: &str) -> &str {
    (0..=LOGGED_NAME_BYTES_MAX).rev().find_map(|end| name.get(..end)).unwrap_or_default()
}

/// As `log_classic_or_consumer`, for a streams group.
fn log_streams(group: &str, record: &StreamsRecord) -> bool {
    let group = truncated(group);
    match record {
        StreamsRecord::Target(Some(value)) => {
            purlin_base::info!(group, epoch = value.epoch, "group rebalanced")
        }
        StreamsRecord::Member(member, Some(value)) => purlin_base::info!(
            group,
            member = truncated(member),
            client_id = truncated(&value.client_id),
            process = truncated(&value.process),
            "group member joined or changed"
        ),
        StreamsRecord::Member(member, None) => {
            purlin_base::info!(group, member = truncated(member), "group member left")
        }
        StreamsRecord::Group(None) => {
            purlin_base::info!(group, protocol = "streams", "group removed")
        }
        _ => return false,
    }
    true
}
