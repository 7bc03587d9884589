//! Finds the records that a pipeline's sink topic would refuse because of their header
//! `purlin-deliver-at`, which delays a record's delivery until a given time.
//!
//! The pipeline looks for them before it sends them, because the leader's refusal would fail the
//! whole transaction. The refusal would not name the record, so the pipeline could not set it aside
//! as a dead letter.

use crate::error::Error;
use crate::record::Record;
use crate::retention_configs::Retention;
use crate::topics;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::TimestampMs;
use purlin_base::types::delays::{DELIVER_AT, Due};
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::version::Feature;
use purlin_client_core::{Admin, Cluster};
use std::sync::Arc;

/// Sets `fault`, the reason why a record is bad, on each record that `topic` would refuse.
pub(super) async fn reject(
    cluster: &Arc<Cluster>,
    topic: &str,
    records: &mut [Record],
) -> Result<(), Error> {
    let now = SystemClock.now();
    // If all records pass even with a retention of zero, the cluster need not be asked for the
    // topic's real retention.
    let strictest = RetentionTime::of(0, true);
    if records.iter().all(|record| fault(record, topic, strictest, now).is_none()) {
        return Ok(());
    }
    // The metadata version and the retention are fetched each time, because both may change while
    // the pipeline runs.
    let version = Admin::new(cluster.clone()).features().metadata_version().await?;
    // Before this feature, leaders refuse no record because of its delay.
    if !version.supports(Feature::DelaysByDefault) {
        return Ok(());
    }
    let retention = topics::find(cluster, topic).await?.and_then(|found| found.retention);
    let retention = retention.as_ref().and_then(Retention::time);
    for record in records.iter_mut().filter(|record| record.fault.is_none()) {
        record.fault = fault(record, topic, retention, now).map(Into::into);
    }
    Ok(())
}

/// Returns why a topic with this `retention` would refuse the record, if it would.
fn fault(
    record: &Record,
    topic: &str,
    retention: Option<RetentionTime>,
    now: TimestampMs,
) -> Option<String> {
    let header = record.headers.iter().rfind(|header| header.key == DELIVER_AT)?;
    match Due::of(header.value.as_deref()) {
        Due::AtOnce => None,
        Due::Malformed => {
            Some(format!("its header {DELIVER_AT} is no time, which topic {topic} refuses"))
        }
        Due::At(time) => {
            let delay_ms = time.0.saturating_sub(now.0);
            let RetentionTime { ms } = retention.filter(|kept| kept.ends_within(delay_ms))?;
            Some(format!(
                "its header {DELIVER_AT} is {delay_ms} ms ahead, so topic {topic} would delete it \
                 before it is due; raise that topic's retention.ms, which is {ms}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::Origin;
    use purlin_base::protocol::records::Header;

    #[test]
    fn the_last_header_must_be_a_time_within_the_retention() {
        for (values, retention_ms, is_bad) in [
            (&["soon"][..], -1, true),
            (&["soon", "150"], 100, false),
            (&["200"], 100, true),
            (&["200"], -1, false),
            (&["50"], 0, false),
            (&[], 0, false),
        ] {
            let mut record = Record::new(None, None, Origin::Table { table: "t".into(), lsn: 1 });
            for value in values {
                record
                    .headers
                    .push(Header { key: DELIVER_AT.into(), value: Some((*value).into()) });
            }
            let found =
                fault(&record, "t", RetentionTime::of(retention_ms, true), TimestampMs(100));
            assert_eq!(found.is_some(), is_bad, "{values:?} with {retention_ms}");
        }
    }
}
