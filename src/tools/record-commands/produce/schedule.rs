//! `--delay` and `--at` of `purlin produce`: they set a record header with the time before which a
//! share group does not deliver the record.

use super::expiry;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::records::Header;
use purlin_base::types::delays::DELIVER_AT;
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::version::Feature;
use purlin_client_core::Admin;
use purlin_records::time::{absolute_time, delay, unit_mistaken_for_ms};
use purlin_settings::group::SHARE_DELAY_ENABLE;
use purlin_terminal::failure::{Failure, warn};

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct Schedule {
    /// Share groups get each record this much later, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = delay, conflicts_with = "at",
          help_heading = "Records")]
    delay: Option<i64>,
    /// The same for a point in time: milliseconds since 1970, or a date, in UTC unless it has a zone
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = "Records")]
    at: Option<i64>,
}

/// Parses the value of `--at` into milliseconds since 1970. It refuses a number that seems to be in
/// another unit.
fn time(text: &str) -> Result<i64, String> {
    match text.trim().parse().ok().and_then(unit_mistaken_for_ms) {
        Some((unit, intended_ms)) => {
            Err(format!("it looks like {unit}; write milliseconds, as in {intended_ms}"))
        }
        None => absolute_time(text).map(|time| time.0),
    }
}

impl Schedule {
    pub(super) fn is_given(self) -> bool {
        self.at.or(self.delay).is_some()
    }

    /// The delivery time of a record that is read now.
    fn due_ms(self) -> Option<i64> {
        self.at.or_else(|| Some(self.delay?.saturating_add(SystemClock.now().0)))
    }

    /// Sets the header with the delivery time among a record's headers, if either flag was given.
    pub(super) fn apply(self, mut headers: Vec<Header>) -> Vec<Header> {
        if let Some(ms) = self.due_ms() {
            headers.retain(|header| header.key != DELIVER_AT);
            headers.push(Header { key: DELIVER_AT.into(), value: Some(ms.to_string().into()) });
        }
        headers
    }

    /// Refuses a delay that the brokers would ignore. It also refuses one that outlasts the topic's
    /// retention, if the topic's configs can be read.
    pub(super) async fn check(self, admin: &Admin, topic: &str) -> Result<(), Failure> {
        let until_at = self.at.map(|ms| ms - SystemClock.now().0);
        let Some(wait_ms) = self.delay.or(until_at) else { return Ok(()) };
        if wait_ms < 0 && self.at.is_some() {
            warn("--at is in the past, so the records are due at once");
        }
        if wait_ms > 0 && !admin.features().is_purlin().await? {
            return Err(Failure::new(
                "only Purlin delays records, and this cluster would deliver them at once",
                format!("leave out the delay; to only set its header, use -H {DELIVER_AT}=TIME"),
            ));
        }
        if wait_ms > 0
            && !admin.features().metadata_version().await?.supports(Feature::DelaysByDefault)
        {
            warn(&format!(
                "until its upgrade is finalised, this cluster may deliver these records at once \
                 unless their share group has {}=true",
                SHARE_DELAY_ENABLE.name
            ));
        }
        let configs = expiry::configs(admin, topic).await.ok();
        match configs.and_then(|(configs, _)| expiry::retention(&configs)) {
            Some(retention @ RetentionTime { ms }) if retention.ends_within(wait_ms) => {
                Err(Failure::new(
                    format!(
                        "topic '{topic}' has retention.ms={ms}, and would delete the records before their time"
                    ),
                    format!(
                        "purlin topic alter {topic} -c retention.ms={}d",
                        wait_ms / 3 / 21_600_000 + 1
                    ),
                ))
            }
            _ => Ok(()),
        }
    }
}
