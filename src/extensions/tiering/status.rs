//! The state of tiering on a node, as findings and metrics.
//!
//! A *finding* is a problem that the health report shows. A *copy of the cluster* is the original,
//! or a clone that was started from copies of the original's disks. The *claim* is a random number
//! in the bucket, which marks one copy of the cluster as the bucket's writer. The *keeper* is the
//! node that watches the claim.
//!
//! No finding makes a node unready, because local writes and reads go on.

use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::metrics::{Page, largest};
use purlin_base::types::TopicPartition;
use purlin_settings::broker::{REMOTE_INSTANCE_CREDENTIALS, REMOTE_URL};
use std::collections::BTreeMap;

/// Milliseconds for which an upload may be due before it counts as lagging.
const UPLOAD_LAG_MS_MAX: u64 = 300_000;

/// The state of tiering on this node, for health and metrics.
#[derive(Debug)]
pub struct Status {
    /// The URL of the bucket, if one is configured.
    pub url: Option<String>,
    /// Why this node cannot use the bucket.
    pub problem: Option<String>,
    /// The evidence that another copy of the cluster has written to the bucket. While it is set,
    /// this node uploads and deletes nothing.
    pub fenced: Option<String>,
    /// Whether another copy of the cluster needs the bucket that this copy has claimed. This copy
    /// then deletes nothing in the bucket.
    pub is_disputed: bool,
    /// Why the keeper cannot read the claim.
    pub claim_read_error: Option<String>,
    /// Why the controller cannot remove the objects of deleted topics.
    pub cleanup_error: Option<String>,
    /// The tiered partitions that this node leads.
    pub partitions: Vec<PartitionStatus>,
    /// This node's counters of requests to the object store, and of their bytes.
    pub counts: purlin_remote::Counts,
}

/// The state of tiering for one partition that this node leads.
#[derive(Debug)]
pub struct PartitionStatus {
    pub name: TopicPartition,
    /// Bytes of its records in the object store.
    pub remote_bytes: u64,
    /// Bytes that are not uploaded.
    pub lag_bytes: u64,
    /// How long an upload has been due.
    pub lag_ms: u64,
    /// Why uploads or expiry fail.
    pub problem: Option<String>,
    /// Why a read of its remote records has failed.
    pub unreadable: Option<String>,
}

impl Status {
    /// The findings about the bucket, and about the uploads of the partitions that this node leads.
    pub fn findings(&self) -> Vec<Finding> {
        // A failed read of the claim is reported only if no partition reports a problem. It matters
        // in an idle cluster, where no failing upload would reveal an unusable bucket.
        let has_no_partition_problem =
            self.partitions.iter().all(|partition| partition.problem.is_none());
        let claim_read_error =
            self.claim_read_error.as_deref().filter(|_| has_no_partition_problem);
        let unusable = self.problem.as_deref().or(claim_read_error).map(|cause| {
            let message = format!(
                "it cannot use {}, so it uploads nothing: {}; check {REMOTE_URL}, and this node's \
             credentials and endpoint",
                self.url.as_deref().unwrap_or("an object store"),
                name_credentials_setting(cause)
            );
            codes::REMOTE_UNUSABLE.finding(message)
        });
        let fenced = self.fenced.as_deref().map(|cause| {
        let message = format!(
            "{} is ahead of this cluster, so it uploads, evicts and deletes nothing: {cause}; \
             `purlin cluster bucket leave` keeps this cluster's records, and \
             `purlin cluster bucket adopt` takes the bucket's; if this is the original, first let \
             the other copy leave or discard it, because it can delete this cluster's records whenever it \
             does not report remote_disputed",
            self.url.as_deref().unwrap_or("the bucket")
        );
        codes::REMOTE_AHEAD.finding(message)
    });
        let disputed = (self.is_disputed && fenced.is_none()).then(|| {
            codes::REMOTE_DISPUTED.finding(format!(
                "another copy of this cluster needs {} too, so this one deletes nothing \
             there; run `purlin cluster bucket leave` on the one that is a clone; if the other has \
             left or is gone for good, run `purlin cluster bucket adopt` on this one",
                self.url.as_deref().unwrap_or("the bucket")
            ))
        });
        let unusable = fenced.or(unusable);
        // Causes are long and mostly the same, so only the first is shown.
        let finding_with_cause =
            |code, what, cause: fn(&PartitionStatus) -> Option<&String>, next| {
                let all = || {
                    self.partitions
                        .iter()
                        .filter_map(|partition| Some((&partition.name, cause(partition)?)))
                };
                let (name, first) = all().next()?;
                let names = all().map(|(name, _)| name.to_string()).collect();
                listing(code, what, names, &format!("{name} reports: {first}; {next}"))
            };
        let failing = finding_with_cause(
            codes::REMOTE_UPLOAD_FAILING,
            "uploads or remote expiry fail, so records stay on the local disks",
            |partition| partition.problem.as_ref(),
            "check the object store and this node's permissions, and watch the free disk space",
        );
        let unreadable = finding_with_cause(
            codes::REMOTE_UNREADABLE,
            "remote records cannot be read",
            |partition| partition.unreadable.as_ref(),
            "check the object store. Only if it has lost an object: restore that, or give up its \
         records with `purlin topic delete-records`",
        );
        let is_late = |partition: &&PartitionStatus| {
            partition.lag_ms > UPLOAD_LAG_MS_MAX && partition.problem.is_none()
        };
        let late = self.partitions.iter().filter(is_late);
        let lagging = listing(
            codes::REMOTE_UPLOAD_LAGGING,
            "uploads do not keep up, so records stay on the local disks",
            late.map(|partition| {
                format!(
                    "{} ({} bytes, {} s)",
                    partition.name,
                    partition.lag_bytes,
                    partition.lag_ms / 1000
                )
            })
            .collect(),
            "check remote.log.manager.copy.max.bytes.per.second and the bandwidth to the object store",
        );
        let cleanup_error = self.cleanup_error.as_ref().map(|cause| {
        let message = format!(
            "it cannot remove the objects of deleted topics or old snapshots: {cause}; check that \
             it may list and delete in the object store"
        );
        codes::REMOTE_CLEANUP_FAILING.finding(message)
    });
        let uploads = if unusable.is_some() { [unusable, None] } else { [failing, lagging] };
        uploads.into_iter().chain([disputed, unreadable, cleanup_error]).flatten().collect()
    }

    /// Exports the metrics of the object store, and of the tiered partitions that this node leads.
    pub(crate) fn export_metrics(&self, out: &mut Page) {
        let Self { url, problem, fenced, partitions, counts, .. } = self;
        if url.is_none() && partitions.is_empty() {
            return;
        }
        let rows = |value: fn(&PartitionStatus) -> u64, join: fn(u64, u64) -> u64| {
            let mut rows: BTreeMap<[String; 1], u64> = BTreeMap::new();
            for partition in partitions {
                let row = rows.entry([partition.name.topic.to_string()]).or_default();
                *row = join(*row, value(partition));
            }
            largest(rows)
        };
        let sums = |value| rows(value, u64::saturating_add);
        let help = "Bytes of records in the object store, by topic; on their leaders.";
        out.gauges(
            "purlin_remote_bytes",
            help,
            ["topic"],
            sums(|partition| partition.remote_bytes),
        );
        let help = "Bytes of tiered partitions that are not uploaded.";
        out.gauges(
            "purlin_remote_upload_lag_bytes",
            help,
            ["topic"],
            sums(|partition| partition.lag_bytes),
        );
        let lags = rows(|partition| partition.lag_ms, u64::max)
            .into_iter()
            .map(|(row, ms)| (row, ms as f64 / 1000.0));
        let help = "The longest time for which an upload has been due.";
        out.gauges("purlin_remote_upload_lag_seconds", help, ["topic"], lags);
        let failing = partitions.iter().filter(|partition| partition.problem.is_some()).count();
        let help = "Led partitions whose uploads or remote expiry fail.";
        out.gauge("purlin_remote_failing_partitions", help, failing);
        let unreadable =
            partitions.iter().filter(|partition| partition.unreadable.is_some()).count();
        let help = "Led partitions with remote records that could not be read.";
        out.gauge("purlin_remote_unreadable_partitions", help, unreadable);
        let help = "0 while this node cannot open the object store, or find its cluster there.";
        out.flag("purlin_remote_bucket_usable", help, problem.is_none() && fenced.is_none());
        let requests = [
            ("delete", counts.deletes),
            ("get", counts.gets),
            ("list", counts.lists),
            ("put", counts.puts),
        ];
        let requests = requests.map(|(kind, count)| ([kind.to_owned()], count));
        out.counters("purlin_remote_requests", "Requests to the object store.", ["kind"], requests);
        out.counter("purlin_remote_errors", "Failed requests to the object store.", counts.errors);
        out.counter("purlin_remote_uploaded_bytes", "Bytes uploaded.", counts.uploaded_bytes);
        out.counter("purlin_remote_downloaded_bytes", "Bytes downloaded.", counts.downloaded_bytes);
        let help = "Bytes of remote records that were served to readers.";
        out.counter("purlin_remote_served_bytes", help, counts.served_bytes);
        out.gauge("purlin_remote_cache_bytes", "Memory that holds downloads.", counts.cache_bytes);
    }
}

/// If the error text `cause` advises allowing instance credentials, adds the setting that does so.
pub fn name_credentials_setting(cause: &str) -> String {
    let advice = "allow instance credentials";
    cause.replace(advice, &format!("{advice} with {REMOTE_INSTANCE_CREDENTIALS}=true"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{PartitionIndex, TopicName};

    #[test]
    fn late_uploads_are_reported_once_by_their_deepest_cause() {
        let codes = |lag_ms, of_partition: Option<&str>, of_node: Option<&str>| {
            let topic = TopicName::new("t").expect("a valid name");
            let partitions = vec![PartitionStatus {
                name: TopicPartition { topic, partition: PartitionIndex(0) },
                remote_bytes: 0,
                lag_bytes: 1,
                lag_ms,
                problem: of_partition.map(str::to_owned),
                unreadable: None,
            }];
            let problem = of_node.map(str::to_owned);
            let status = Status {
                url: None,
                problem,
                fenced: None,
                is_disputed: false,
                claim_read_error: None,
                cleanup_error: None,
                partitions,
                counts: Default::default(),
            };
            status.findings().into_iter().map(|finding| finding.code).collect::<Vec<_>>().join(" ")
        };
        let late = UPLOAD_LAG_MS_MAX + 1;
        assert_eq!(codes(UPLOAD_LAG_MS_MAX, None, None), "");
        assert_eq!(codes(late, None, None), "remote_upload_lagging");
        assert_eq!(codes(late, Some("403"), None), "remote_upload_failing");
        assert_eq!(codes(late, Some("403"), Some("403")), "remote_unusable");
    }
}
