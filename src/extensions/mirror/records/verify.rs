//! Serves `purlin mirror verify`. Each node compares the partitions that it leads with those of the
//! source cluster, for as long as the command keeps polling.

use super::compare;
use crate::api::Verification;
use crate::api::items::NamePatterns;
use crate::error::{Result, fail};
use crate::limits::JOBS_MAX;
use crate::node::calls::{self, Call};
use crate::node::jobs::VerificationJob;
use crate::node::{Task, logs, on_thread};
use crate::source::{Source, same_topic};
use crate::status;
use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use purlin_base::env::spawn;
use purlin_base::types::PartitionId;
use purlin_metadata::state::mirror::Phase;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A node stops comparing once it has found this many differences.
const DIFFERENCES_MAX: usize = 20;

/// How many partitions a node compares at once.
const CONCURRENCY: usize = 4;

/// Starts or polls the verification on all leaders, and sums up their progress.
pub(crate) async fn poll_all(task: &Task, id: i32, patterns: &[String]) -> Result<Verification> {
    let image = task.node.image();
    let chosen = NamePatterns::new(patterns);
    let mut led = BTreeMap::<_, Vec<PartitionId>>::new();
    for (topic, _) in
        image.state().mirrored(&task.name).filter(|(topic, _)| chosen.selects(topic.name.as_str()))
    {
        for (index, partition_state) in topic.partitions() {
            let Some(leader) = partition_state.leader else {
                return fail(format!("{}-{index} has no leader", topic.name));
            };
            led.entry(leader).or_default().push(PartitionId::new(topic.id, index));
        }
    }
    let mut all = Verification { is_done: true, ..Default::default() };
    for part in join_all(led.into_iter().map(|(node, partition_ids)| {
        calls::call(task, node, move |reply| Call::Verify(id, partition_ids, reply))
    }))
    .await
    {
        let part = part?;
        (all.is_done, all.partitions, all.records) = (
            all.is_done && part.is_done,
            all.partitions + part.partitions,
            all.records + part.records,
        );
        all.differences.extend(part.differences);
    }
    Ok(all)
}

/// Returns the progress of the verification `id` on this node, and starts it if it is new.
pub(crate) fn poll(task: &Task, id: i32, partition_ids: Vec<PartitionId>) -> Result<Verification> {
    // A job is one verification on this node. It is live while the command keeps polling it.
    let mut jobs = task.node.verifications.live();
    if let Some(job) = jobs.get_mut(&id) {
        job.requested_at = Instant::now();
        return Ok(job.outcome.borrow().clone());
    }
    if jobs.values().filter(|job| !job.outcome.borrow().is_done).count() >= JOBS_MAX {
        return fail("too many verifications are running; try again later");
    }
    let (report, outcome) = watch::channel(Verification::default());
    jobs.insert(id, VerificationJob { requested_at: Instant::now(), outcome });
    let thread_task = task.clone();
    let node = Arc::clone(&task.node);
    let progress = report.clone();
    let mut work = on_thread(move || {
        async move { run(&thread_task, partition_ids, &progress).await }.boxed_local()
    });
    spawn::spawn("mirror verification", async move {
        while node.verifications.live().contains_key(&id) {
            let Ok(ended) = timeout(Duration::from_secs(1), &mut work).await else { continue };
            let failure =
                ended.unwrap_or_else(|_| fail("the comparison failed; see the node's log")).err();
            return report.send_modify(|report| {
                report.differences.extend(failure.map(|error| error.0));
                report.is_done = true;
            });
        }
    });
    Ok(Verification::default())
}

/// Compares the partitions with those of the source, and sends the progress to `report`.
async fn run(
    task: &Task,
    mut partition_ids: Vec<PartitionId>,
    report: &watch::Sender<Verification>,
) -> Result<()> {
    logs::await_leadership(&task.node, &partition_ids).await;
    let source = Source::of(task).await?;
    let image = task.node.image();
    let records = Cell::new(0_u64);
    // A topic is skipped if its mirroring has ended and the source has since deleted it, because
    // there is nothing to compare.
    let listed = source.topics(None).await?;
    let is_cleaned_up = |id: &mut PartitionId| {
        let lookup = image.topic_by_id(id.topic_id).zip(image.state().mirrors().link(id.topic_id));
        lookup.is_some_and(|(topic, link)| {
            link.phase == Phase::Open
                && same_topic(&listed, topic.name.as_str(), link.source_id).is_err()
        })
    };
    let skipped = partition_ids.extract_if(.., is_cleaned_up).count();
    report.send_modify(|report| report.partitions = skipped);
    let progress = |more| {
        records.set(records.get() + more);
        if records.get().is_multiple_of(4096) {
            report.send_modify(|report| report.records = records.get());
        }
    };
    let compare = async |partition_id| {
        (partition_id, compare::partition(task, &source, partition_id, &progress).await)
    };
    let mut outcomes =
        futures::stream::iter(partition_ids).map(compare).buffer_unordered(CONCURRENCY);
    while let Some((partition_id, outcome)) = outcomes.next().await {
        let difference = status::stop_cause(task, partition_id).or(outcome.map_or_else(
            |error| Some(error.0),
            |lookup| lookup.map(|difference| difference.to_string()),
        ));
        report.send_modify(|report| {
            (report.partitions, report.records) = (report.partitions + 1, records.get());
            report.differences.extend(
                difference.map(|text| format!("{}: {text}", status::label(&image, partition_id))),
            );
        });
        if report.borrow().differences.len() >= DIFFERENCES_MAX {
            break;
        }
    }
    Ok(())
}
