//! Restoring a cluster from the bucket of its tiered storage (docs/operating/TIER_RESTORE.md).
//!
//! The source's catalog and heads are turned into a snapshot without chunks, which the usual restore
//! job loads.
//!
//! Invariant: a restore writes nothing to the bucket, and downloads no records.

mod attach;
pub mod catalog;
mod contents;
mod locate;
mod report;
mod resume;

pub(super) use attach::Attachments;
pub use locate::Tier;
pub(crate) use report::TierReport;

use super::plan::{Job, NEEDS_BUCKET, TIERED_CONFIG, is_true};
use super::restore::{Origin, RestoreReport, apply_options};
use super::{Error, RestoreOptions, Session};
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
    let describe = async || session.admin.describe_cluster().await;
    let source = tier.source(&session.retrying(Some(&[]), describe).await?.id).await?;
    session.require_bucket("a restore from a tier", NEEDS_BUCKET).await?;
    let contents = Contents::read(tier, source, &options.topics, session.meter).await?;
    let mut snapshot = contents.snapshot(session.meter)?;
    if let Some(pattern) = options.topics.unmatched(&snapshot) {
        let cause = format!("cluster {source} has no topic that matches '{pattern}'");
        return Err(Error::refused(cause, "a topic's name, or a pattern such as 'orders-*'"));
    }
    options.topics.retain(&mut snapshot);
    apply_options(&mut snapshot, options)?;
    let marker = format!("{ATTACH_MARKER}{source}");
    let attached = resume::fit_to_target(session, &mut snapshot, &marker).await?;

    let job = Job { session, snapshot: &snapshot, options, marker };
    let plan = job.plan().await?;
    job.warn(&plan);
    let tier = Some(TierReport::new(&job, &contents));
    let attachments = Attachments { contents: &contents, attached };
    Ok(RestoreReport { tier, ..job.finish(Origin::Tier(&attachments), plan).await? })
}

fn check_options(options: &RestoreOptions) -> Result<(), Error> {
    if options.snapshot.is_some() {
        let cause = "a tier has no snapshots, only its latest state";
        return Err(Error::refused(cause, "this command without --snapshot"));
    }
    if options.topic_configs.iter().any(|(key, value)| key == TIERED_CONFIG && !is_true(value)) {
        return Err(Error::refused(
            format!("the records stay in the bucket, so their topics need {TIERED_CONFIG}=true"),
            "this command without that config",
        ));
    }
    Ok(())
}
