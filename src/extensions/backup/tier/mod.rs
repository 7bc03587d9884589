//! Restoring a cluster from the bucket of its tiered storage (docs/operating/TIERING.md).
//!
//! The source's *catalog* describes its topics, configs and groups, and its *heads* say what each
//! partition has uploaded. They are turned into a backup `Snapshot` without record files, which the
//! usual restore job loads. Records are *attached*: the target serves them from the source's
//! objects. A restore with `--at` instead *copies* the topics as they were at an earlier time.
//!
//! Invariant: a restore writes nothing to the bucket.

mod attach;
mod bucket_history;
pub mod catalog;
mod contents;
mod extent;
pub mod history;
pub mod lag;
mod list;
mod live;
mod locate;
mod missing_topics;
pub mod parts;
pub mod point;
mod range_assembler;
mod report;
mod resume;
mod shortfall;
mod time_restore;
mod timestamp_scan;

pub use list::{Listing, list};
pub use locate::{Tier, read_heads};

use super::format::Snapshot;
use super::missing::Missing;
use super::plan::{COPY_MARKER, NEEDS_BUCKET, RestoreJob, is_true};
use super::report::{RestoreReport, TierReport};
use super::restore::apply_options;
use super::retention::source_defaults;
use super::{Error, RestoreOptions, Session};
use attach::Attachments;
use contents::Contents;
use futures::future::LocalBoxFuture;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::tier::ATTACH_MARKER;
use purlin_base::types::{PartitionId, PartitionIndex};
use purlin_settings::topic::{REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS};

/// The most missing ranges that a refusal names.
const MISSING_SHOWN_MAX: usize = 10;

/// The advice if the bucket lacks some records of the state that is being restored.
const MISSING_AT_TIME_ADVICE: &str =
    "--allow-missing to restore the rest, a time that --list shows, or a backup";
/// The advice after a restore in which some topics lack records.
const INCOMPLETE_ADVICE: &str = "the rest is restored, and these topics refuse writes; run this command \
    again with --allow-missing to open them as they are, or delete them and restore them from a backup";
const INCOMPLETE_DRY_RUN_ADVICE: &str = "--allow-missing to accept that; without it, a restore loads the rest, \
    leaves these topics read-only, and fails";

/// Creates the source's topics in the cluster, and attaches their uploaded records. The catalog's
/// *restore point* has the offsets of groups and partitions as of one moment, and `--later` chooses
/// which of the records after it are restored.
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

    let target = session.retrying(Some(&[]), async || target_prefix(session).await).await?;
    let is_copy = options.at.is_some();
    let source = tier.source(&target, is_copy).await?;
    if !is_copy {
        session.require_bucket("a restore from a tier", NEEDS_BUCKET).await?;
    }
    let is_same_cluster = source.to_string() == target;
    // A restore into the source cluster first has it bring the bucket up to date.
    let live =
        if is_same_cluster { Some(live::catch_up(session, &options.topics).await?) } else { None };
    let contents = Contents::read(tier, source, options, live.as_ref(), session.meter).await?;
    if options.later == super::Later::None && contents.point().is_none() {
        return Err(Error::refused(
            format!("cluster {source} has no restore point"),
            "this command without --later",
        ));
    }
    // `replaying` has the groups that begin at a log start, because the restore point has no
    // position for them.
    let (mut snapshot, replaying) = contents.snapshot()?;
    let source_defaults = source_defaults(&snapshot);
    if let Some(pattern) = options.topics.unmatched(&snapshot) {
        let cause = format!("cluster {source} has no topic that matches '{pattern}'");
        let next = "a topic's name, or a pattern such as 'orders-*'; --list shows the deleted topics \
                    that are within their grace period";
        return Err(Error::refused(cause, next));
    }
    check_catalog(&contents, options)?;
    refuse_or_warn_of_missing(session, &contents.missing, options, MISSING_AT_TIME_ADVICE)?;
    options.topics.retain(&mut snapshot);
    apply_options(&mut snapshot, options, &target)?;
    let (marker, attached) = if is_copy {
        (prepare_copy(&mut snapshot, &contents), Default::default())
    } else {
        let marker = format!("{ATTACH_MARKER}{source}");
        let attached = resume::match_earlier_run(session, &mut snapshot, &marker).await?;
        resume::check_kept_ends(session, &snapshot, &contents)?;
        (marker, attached)
    };

    snapshot.atomic = !is_copy && report::is_consistent(&contents);
    let shortfalls =
        if is_copy { Vec::new() } else { shortfall::missing_records(&contents, &snapshot) };
    let (mut incomplete_topics, mut missing): (Vec<_>, Vec<_>) = shortfalls.into_iter().unzip();
    let next = if options.dry_run { INCOMPLETE_DRY_RUN_ADVICE } else { INCOMPLETE_ADVICE };
    let shortfall = refuse_or_warn_of_missing(session, &missing, options, next).err();
    incomplete_topics.retain(|_| shortfall.is_some());
    missing.extend(contents.missing.iter().cloned());

    let job = RestoreJob {
        session,
        snapshot: &snapshot,
        options,
        marker,
        source_defaults,
        incomplete_topics,
    };
    let attachments = Attachments { contents: &contents, attached };
    let plan = job.plan().await?;
    job.check_retention(&attachments).await?;
    job.warn(&plan);
    let tier = Some(TierReport::new(&job, &contents, missing, replaying, is_same_cluster));
    Ok(RestoreReport { tier, shortfall, ..job.finish(&attachments, plan).await? })
}

/// The target's prefix in a bucket: the one that its nodes report, or else its cluster id.
async fn target_prefix(session: &Session<'_>) -> Result<String, purlin_client_core::Error> {
    let cluster = session.admin.describe_cluster().await?;
    let Some(report) = session.admin.nodes().reports(&cluster.brokers).await.into_values().next()
    else {
        return Err(purlin_client_core::Error::refused(
            "the nodes' reports",
            ErrorCode::RequestTimedOut,
            None,
        ));
    };
    Ok(report.and_then(|report| report.bucket_prefix).unwrap_or(cluster.id))
}

/// Fails if records are missing, with `next` as the advice on what to run. With `--allow-missing`,
/// it only warns of them.
fn refuse_or_warn_of_missing(
    session: &Session<'_>,
    missing: &[Missing],
    options: &RestoreOptions,
    next: &str,
) -> Result<(), Error> {
    if missing.is_empty() || options.allow_missing {
        missing
            .iter()
            .for_each(|range| session.meter.warn(format!("records are missing: {range}")));
        return Ok(());
    }
    let mut shown = Vec::from_iter(missing.iter().take(MISSING_SHOWN_MAX).map(ToString::to_string));
    if missing.len() > shown.len() {
        shown.push(format!("and {} more", missing.len() - shown.len()));
    }
    Err(Error::refused(format!("records are missing: {}", shown.join("; ")), next))
}

/// Refuses a bucket without a catalog, because nothing then tells which topics and groups the
/// source had.
fn check_catalog(contents: &Contents<'_>, options: &RestoreOptions) -> Result<(), Error> {
    let has_groups = !options.without_groups && options.rename.is_none();
    let needs_catalog = options.at.is_none() && (options.topics.is_all() || has_groups);
    if contents.catalog.is_some() || !needs_catalog || options.allow_missing {
        return Ok(());
    }
    Err(Error::refused(
        "the bucket has no catalog, so it lacks all snapshots, groups, users, ACLs and schemas",
        "--allow-missing to restore only the uploaded records; or, if the source had just been \
         restored, the URL of its predecessor",
    ))
}

/// Prepares a restore with `--at`: drops the groups, and turns retention off, so that the copied
/// records do not expire as the originals did. Returns the marker by which a later run recognises
/// this restore's topics. Each topic also gets a hash of its offsets, so that only a run with the
/// same offsets resumes it. The hash omits an end that may still grow.
fn prepare_copy(snapshot: &mut Snapshot, contents: &Contents<'_>) -> String {
    (snapshot.groups, snapshot.share_groups) = Default::default();
    for topic in &mut snapshot.topics {
        topic.configs.extend(
            [RETENTION_MS.name, RETENTION_BYTES.name]
                .map(|name| (name.to_owned(), "-1".to_owned())),
        );
        topic.retention_ms = -1;
        let all = PartitionId::new(topic.id, PartitionIndex(0))
            ..=PartitionId::new(topic.id, PartitionIndex(i32::MAX));
        let ranges = contents.extents.range(all).map(|(_, extent)| {
            (extent.start, &extent.gaps, (!extent.may_grow).then_some(extent.end))
        });
        topic.content_hash =
            Some(crc32c::crc32c(format!("{:?}", Vec::from_iter(ranges)).as_bytes()));
    }
    let ids = Vec::from_iter(snapshot.topics.iter().map(|topic| topic.id));
    format!("{COPY_MARKER}{:08x}", crc32c::crc32c(format!("{ids:?}").as_bytes()))
}

fn check_options(options: &RestoreOptions) -> Result<(), Error> {
    if options.snapshot.is_some() {
        let cause = "a tier has no snapshots, only the restore points that --list shows";
        return Err(Error::refused(cause, "this command without --snapshot"));
    }
    if options.at.is_some() && options.later == super::Later::None {
        return Err(Error::refused(
            "--later none does not go with --at",
            "this command without --later",
        ));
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
