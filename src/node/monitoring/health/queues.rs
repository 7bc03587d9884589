//! Health findings about the share-partitions (queues) that this node leads. A job is a record that
//! a share group has to process, and a dead letter is the copy of a failed job in the group's
//! dead-letter topic.

use crate::replicas::reconcile::Reconciler;
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::{Finding, Impact};
use purlin_admin_api::queues::{QueueFigures, REDRIVE_PREFIX};
use purlin_broker::delivery::{Delivery, lacks_author};
use purlin_broker::limits::delivery::SHARE_PARTITIONS_MAX;
use purlin_metadata::state::configs::share::DEAD_LETTER_AUTHOR;
use purlin_settings::group::DEAD_LETTER_TOPIC;

pub(super) fn findings(
    delivery: &Delivery,
    reconciler: &Reconciler,
    metadata: &purlin_metadata::Handle,
) -> Vec<Finding> {
    // Each entry has the statistics of one share-partition. Its `waits` describes the jobs that are
    // waiting to be delivered.
    let mut queues = delivery.figures();
    // Redrive groups, which track the resending of dead letters, are skipped, because they have
    // only a position and no jobs.
    queues.retain(|queue| !queue.group.starts_with(REDRIVE_PREFIX));
    let of_queues = |code, what, reason_of: fn(&QueueFigures) -> Option<String>, advice| {
        let item = |queue: &QueueFigures| {
            let group = queue.group.escape_debug();
            let reason = reason_of(queue)?;
            Some(format!("group {group} on {}-{} ({reason})", queue.topic, queue.partition))
        };
        listing(code, what, queues.iter().filter_map(item).collect(), advice)
    };
    let of_jobs = [
        of_queues(
            codes::DEAD_LETTERS_BLOCKED,
            "dead letters cannot be written",
            |queue| queue.problem.clone(),
            "their records wait; see docs/using/QUEUES.md",
        ),
        of_queues(
            codes::SHARE_WAITING_FULL,
            "so many jobs wait that later ones are not delivered",
            |queue| queue.waits.is_full.then(|| format!("{} unfinished", queue.backlog)),
            "fix the failing jobs, add partitions, or raise purlin.memory.bytes",
        ),
        of_queues(
            codes::SHARE_RETENTION_NEAR,
            "retention may delete unfinished jobs",
            |queue| queue.waits.retention_risk.clone(),
            "raise the topic's retention, add workers, or delete a group that is not used",
        ),
        of_queues(
            codes::SHARE_RECORDS_EXPIRED,
            "retention, compaction or DeleteRecords removed unfinished jobs",
            |QueueFigures { waits, .. }| {
                waits.has_expired_recently.then(|| waits.expired.to_string())
            },
            "raise the topic's retention or min.compaction.lag.ms, and produce them again",
        ),
        of_queues(
            codes::SHARE_DELAY_MALFORMED,
            "jobs were not delayed, because their purlin-deliver-at header is no time",
            |queue| queue.waits.malformed_at.map(|offset| format!("offset {offset}")),
            "have the producer write epoch milliseconds, or RFC 3339 with a zone",
        ),
        of_queues(
            codes::SHARE_JOBS_UNREADABLE,
            "jobs are not delivered, because they cannot be read from the bucket",
            |queue| queue.waits.unreadable.clone(),
            "they wait until the bucket serves them; see docs/using/QUEUES.md",
        ),
    ];
    let full = delivery.is_full().then(|| {
        let message = format!(
            "it leads {SHARE_PARTITIONS_MAX} share-partitions, and refuses more; delete unused \
             share groups, or add nodes"
        );
        codes::SHARE_PARTITIONS_EXHAUSTED.finding(message)
    });
    let crowded = delivery.is_near_queue_limit().then(|| {
        let message = "it leads so many share-partitions that each user may open only 1,000 more; \
                       delete unused share groups";
        codes::SHARE_PARTITIONS_EXHAUSTED.with_impact(Impact::Notice).finding(message)
    });
    let unstored = delivery.is_store_full().then(|| {
        let message = "a coordinator cannot store more delivery state; delete unused share groups";
        codes::SHARE_STATE_FULL.finding(message)
    });
    let unindexed = delivery.is_index_full().then(|| {
        let message = "a coordinator cannot store more due times and keys, so a new leader will read \
                       waiting jobs from the log; delete unused share groups";
        codes::SHARE_STATE_FULL.with_impact(Impact::Notice).finding(message)
    });
    of_jobs
        .into_iter()
        .chain([full.or(crowded), unstored.or(unindexed), unchecked(reconciler, metadata)])
        .flatten()
        .collect()
}

/// Dead letters are written with the permissions of the user who set the group's dead-letter topic.
/// This reports the groups for which no such user is recorded. Only the controller reports them,
/// and only if authorization is on.
fn unchecked(reconciler: &Reconciler, metadata: &purlin_metadata::Handle) -> Option<Finding> {
    let image = metadata.image();
    let applies = image.controller() == Some(reconciler.node)
        && reconciler.config.access_policy().is_enabled();
    let groups = image.state().named_resources().take_while(|_| applies).filter_map(|group| {
        let configs = image.state().named_configs(group)?;
        let topic = configs.get(DEAD_LETTER_TOPIC.name).filter(|topic| !topic.trim().is_empty())?;
        let is_writable = image.state().read_only_reason(topic.trim()).is_none();
        let author = configs.get(DEAD_LETTER_AUTHOR).map(String::as_str);
        (is_writable && lacks_author(author, image.state().metadata_version()))
            .then(|| format!("{group} to {topic:?}"))
    });
    let advice =
        format!("set {DEAD_LETTER_TOPIC} again as a user who may write there, or unset it");
    listing(
        codes::DEAD_LETTERS_UNCHECKED,
        "dead letters have no user, so they wait unless anonymous clients may write them",
        groups.collect(),
        &advice,
    )
}
