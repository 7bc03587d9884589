//! Restoring a cluster from the bucket of its tiered storage (docs/operating/TIER_RESTORE.md).
//!
//! The source's catalog and heads are turned into a snapshot without chunks, which the usual restore
//! job loads.
//!
//! Invariant: a restore writes nothing to the bucket.

mod attach;
pub mod catalog;
mod contents;
mod extent;
mod locate;
pub mod point;
mod report;
mod resume;

pub(super) use attach::Attachments;
pub use locate::{Tier, read_heads};
pub(crate) use report::TierReport;

use super::format::Snapshot;
use super::plan::{COPY_MARKER, Job, NEEDS_BUCKET, is_true};
use super::restore::{Origin, RestoreReport, apply_options};
use super::{Error, RestoreOptions, Session};
use crate::client;
use crate::protocol::ErrorCode;
use crate::settings::topic::{REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS};
use crate::types::tier::ATTACH_MARKER;
use contents::Contents;
use futures::future::LocalBoxFuture;

/// Creates the source's topics in the cluster, and attaches their uploaded records.
pub fn restore<'a>(
    session: &'a Session<'_>,
    tier: &'a Tier,
    options: &'a RestoreOptions,
) -> LocalBoxFuture<'a, Result<RestoreReport, Error>> {
    Box::pin(restore_unboxed(session, tier, options))
}

async fn restore_unboxed(
    session: &Session<'_>,
    tier: &Tier,
    options: &RestoreOptions,
) -> Result<RestoreReport, Error> {
    check_options(options)?;
    session.meter.begin("reading the bucket", 0);

    let (target, copies) = (
        session.retrying(Some(&[]), async || own_prefix(session).await).await?,
        options.at.is_some(),
    );
    let source = tier.source(&target, copies).await?;
    if !copies {
        session.require_bucket("a restore from a tier", NEEDS_BUCKET).await?;
    }
    let contents = Contents::read(tier, source, options, session.meter).await?;
    if options.later == super::Later::None && contents.point().is_none() {
        return Err(Error::refused(
            format!("cluster {source} has no restore point"),
            "this command without --later",
        ));
    }
    let mut snapshot = contents.snapshot(session.meter)?;
    if let Some(pattern) = options.topics.unmatched(&snapshot) {
        let cause = format!("cluster {source} has no topic that matches '{pattern}'");
        return Err(Error::refused(cause, "a topic's name, or a pattern such as 'orders-*'"));
    }
    options.topics.retain(&mut snapshot);
    apply_options(&mut snapshot, options, &target)?;
    let (marker, attached) = if copies {
        (prepare_copy(&mut snapshot), Default::default())
    } else {
        let marker = format!("{ATTACH_MARKER}{source}");
        let attached = resume::fit_to_target(session, &mut snapshot, &marker).await?;
        resume::check_kept_ends(session, &snapshot, &contents)?;
        (marker, attached)
    };

    snapshot.atomic = !copies && report::is_consistent(&contents);
    let job = Job { session, snapshot: &snapshot, options, marker };
    let plan = job.plan().await?;
    job.warn(&plan);
    let tier = Some(TierReport::new(&job, &contents));
    let attachments = Attachments { contents: &contents, attached };
    Ok(RestoreReport { tier, ..job.finish(Origin::Tier(&attachments), plan).await? })
}

/// The target's name in a bucket: its cluster id, unless it has left its original.
async fn own_prefix(session: &Session<'_>) -> Result<String, client::Error> {
    let cluster = session.admin.describe_cluster().await?;
    let Some(report) = session.admin.reports(&cluster.brokers).await.into_values().next() else {
        return Err(client::Error::refused("the nodes' reports", ErrorCode::RequestTimedOut, None));
    };
    Ok(report.and_then(|it| it.bucket_prefix).unwrap_or(cluster.id))
}

/// Keeps a copy from expiring as its original did. Returns a marker that only the same offsets match.
fn prepare_copy(snapshot: &mut Snapshot) -> String {
    (snapshot.groups, snapshot.share_groups) = Default::default();
    for topic in &mut snapshot.topics {
        topic.configs.extend(
            [RETENTION_MS.name, RETENTION_BYTES.name].map(|it| (it.to_owned(), "-1".to_owned())),
        );
        topic.retention_ms = -1;
    }
    let ranges =
        Vec::from_iter(snapshot.partitions().map(|(topic, _, it)| (topic.id, it.start, it.end)));
    format!("{COPY_MARKER}{:08x}", crc32c::crc32c(format!("{ranges:?}").as_bytes()))
}

fn check_options(options: &RestoreOptions) -> Result<(), Error> {
    if options.snapshot.is_some() {
        let cause = "a tier has no snapshots, only its latest state";
        return Err(Error::refused(cause, "this command without --snapshot"));
    }
    if options.at.is_none()
        && options
            .topic_configs
            .iter()
            .any(|(key, value)| key == REMOTE_STORAGE_ENABLE.name && !is_true(value))
    {
        return Err(Error::refused(
            format!(
                "the records stay in the bucket, so their topics need {REMOTE_STORAGE_ENABLE}=true"
            ),
            "this command without that config",
        ));
    }
    Ok(())
}
