//! Findings about tiered storage. None makes a node unready: local writes and reads go on.

use super::super::services::Services;
use super::expiry;
use super::partitions::listing;
use crate::error::with_setting;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::ordered::CollectTree as _;
use purlin_metadata::state::State;
use purlin_metadata::state::configs::defaults::Difference;
use purlin_metadata::state::configs::remote_url;
use purlin_metadata::state::receipts::Coverage;
use purlin_settings::broker::REMOTE_URL;
use purlin_tiering::{PartitionStatus, Status};

/// Milliseconds for which an upload may be due before it counts as lagging.
const UPLOAD_LAG_MS_MAX: u64 = 300_000;

pub(super) fn findings(services: &Services) -> Vec<Finding> {
    let mut status = services.tiering.status();
    if services.metadata.image().state().bucket().is_cut_off(services.broker.node_id()) {
        // A node that is cut off from the bucket may lead no partition that would report it.
        status.problem =
            status.problem.or(services.catalog.shared.reach.get().map(|backlog| backlog.1));
    }
    status.uncollected =
        status.uncollected.or(services.catalog.shared.removals.get().map(|backlog| backlog.1));
    let mut all = of_status(&status);
    all.extend(services.catalog.shared.last_copies.get().map(|(_, advice)| {
        codes::SNAPSHOT_LAST_COPY.finding(format!("until its grace period ends, {advice}"))
    }));
    all.extend(unsaved_deletions(services));
    all.extend(differing_urls(services.metadata.image().state()));
    all
}

/// What to add to a finding about late restore points.
pub(super) fn held_retention(services: &Services) -> &'static str {
    let image = services.metadata.image();
    if !services.tiering.saves_deletions(&image)
        || !image.topics().any(|topic| image.has_snapshots(topic))
    {
        return "";
    }
    "; retention in topics with snapshots waits meanwhile, but `purlin topic delete-records` works"
}

fn of_status(status: &Status) -> Vec<Finding> {
    // An idle cluster has no upload that would report an unusable bucket.
    let is_quiet = status.partitions.iter().all(|partition| partition.problem.is_none());
    let unwatched = status.unwatched.as_deref().filter(|_| is_quiet);
    let unusable = status.problem.as_deref().or(unwatched).map(|cause| {
        let message = format!(
            "it cannot use {}, so it uploads nothing: {}; check {REMOTE_URL}, and this node's \
             credentials and endpoint",
            status.url.as_deref().unwrap_or("an object store"),
            with_setting(cause)
        );
        codes::REMOTE_UNUSABLE.finding(message)
    });
    let fenced = status.fenced.as_deref().map(|cause| {
        let message = format!(
            "{} is ahead of this cluster, so it uploads, evicts and deletes nothing: {cause}; \
             `purlin cluster bucket leave` keeps this cluster's records, and \
             `purlin cluster bucket adopt` takes the bucket's; if this is the original, first let \
             the other copy leave or discard it, because it can delete this cluster's records whenever it \
             does not report remote_disputed",
            status.url.as_deref().unwrap_or("the bucket")
        );
        codes::REMOTE_AHEAD.finding(message)
    });
    let disputed = (status.is_disputed && fenced.is_none()).then(|| {
        codes::REMOTE_DISPUTED.finding(format!(
            "another copy of this cluster needs {} too, so this one deletes nothing \
             there; run `purlin cluster bucket leave` on the one that is a clone; if the other has \
             left or is gone for good, run `purlin cluster bucket adopt` on this one",
            status.url.as_deref().unwrap_or("the bucket")
        ))
    });
    let unusable = fenced.or(unusable);
    // Causes are long and mostly the same, so only the first is shown.
    let caused = |code, what, cause: fn(&PartitionStatus) -> Option<&String>, next| {
        let all = || {
            status
                .partitions
                .iter()
                .filter_map(|partition| Some((&partition.name, cause(partition)?)))
        };
        let (name, first) = all().next()?;
        let names = all().map(|(name, _)| name.to_string()).collect();
        listing(code, what, names, &format!("{name} reports: {first}; {next}"))
    };
    let failing = caused(
        codes::REMOTE_UPLOAD_FAILING,
        "uploads or remote expiry fail, so records stay on the local disks",
        |partition| partition.problem.as_ref(),
        "check the object store and this node's permissions, and watch the free disk space",
    );
    let unreadable = caused(
        codes::REMOTE_UNREADABLE,
        "remote records cannot be read",
        |partition| partition.unreadable.as_ref(),
        "check the object store. Only if it has lost an object: restore that, or give up its \
         records with `purlin topic delete-records`",
    );
    let is_late = |partition: &&PartitionStatus| {
        partition.lag_ms > UPLOAD_LAG_MS_MAX && partition.problem.is_none()
    };
    let late = status.partitions.iter().filter(is_late);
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
    let uncollected = status.uncollected.as_ref().map(|cause| {
        let message = format!(
            "it cannot remove the objects of deleted topics or old snapshots: {cause}; check that \
             it may list and delete in the object store"
        );
        codes::REMOTE_CLEANUP_FAILING.finding(message)
    });
    let uploads = if unusable.is_some() { [unusable, None] } else { [failing, lagging] };
    uploads.into_iter().chain([disputed, unreadable, uncollected]).flatten().collect()
}

fn unsaved_deletions(services: &Services) -> Option<Finding> {
    let image = services.metadata.image();
    let now = services.reconciler.clock.now();
    let state = image.state();
    let grace_ms = image.tier_settings(services.node, &services.reconciler.statics()).grace_ms;
    // A receipt is written before its topic's deletion, which can still fail.
    let done = state
        .receipts()
        .iter()
        .filter(|(id, deletion)| !deletion.deletes_topic || state.topic_by_id(**id).is_none());
    let mut all = Vec::from_iter(done.map(|(_, deletion)| deletion));
    all.retain(|deletion| matches!(deletion.coverage, Coverage::Unsaved(..)));
    // A receipt stays for restores as long as the objects do, but is reported only during the grace
    // period.
    all.retain(|deletion| now.0 < deletion.at.0.saturating_add_unsigned(grace_ms));
    let latest = all.iter().max_by_key(|deletion| deletion.at)?.lack()?;
    let others = match all.len() - 1 {
        0 => String::new(),
        count => format!(", and likewise for {count} more"),
    };
    Some(codes::REMOTE_DELETION_UNSAVED.finding(format!(
        "a deletion cannot be fully undone, because {latest}{others}; this notice ends with the \
         grace period"
    )))
}

fn differing_urls(state: &State) -> Option<Finding> {
    let votes = Some(remote_url::configured(state)).filter(|votes| votes.len() > 1)?;
    let nodes = votes.into_iter().map(|(url, ids)| (url.to_owned(), ids)).collect_tree();
    let kept = remote_url::in_force(state)?.to_owned();
    let message = format!(
        "the nodes name different object stores, and the most common one applies: {}; restart the \
         wrong nodes with the right URL",
        expiry::describe(&Difference { name: REMOTE_URL.name, nodes, kept })
    );
    Some(codes::REMOTE_URL_DIFFERS.finding(message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{PartitionIndex, TopicName, TopicPartition};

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
                unwatched: None,
                uncollected: None,
                partitions,
                counts: Default::default(),
            };
            of_status(&status).into_iter().map(|finding| finding.code).collect::<Vec<_>>().join(" ")
        };
        let late = UPLOAD_LAG_MS_MAX + 1;
        assert_eq!(codes(UPLOAD_LAG_MS_MAX, None, None), "");
        assert_eq!(codes(late, None, None), "remote_upload_lagging");
        assert_eq!(codes(late, Some("403"), None), "remote_upload_failing");
        assert_eq!(codes(late, Some("403"), Some("403")), "remote_unusable");
    }
}
