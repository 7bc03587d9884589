//! The director, which is the controller's task for one mirror. It runs rounds, which are periodic
//! passes that copy everything except records from the source cluster. It also carries out
//! cut-overs, which end the copying and make topics writable. A promotion is a planned cut-over.
//!
//! An `Item` tells how one topic, group, ACL or the like compares with the source, and a *gap* is
//! an item that could not be copied. The director's work is divided into `DirectorJob`s. The
//! mirror's progress keeps the latest items of each job in `sections`.

use super::cutover;
use crate::api::items::Item;
use crate::error::{Result, fail};
use crate::limits::{RETRY_TIMEOUT, ROUND_INTERVAL, ROWS_MAX};
use crate::node::Task;
use crate::node::progress::DirectorJob;
use crate::readiness::{failure_as_gap, publish};
use crate::source::Source;
use crate::source::writers::EndOffsetHistory;
use crate::status;
use crate::sync::{access, broker_settings, groups, late_writes, quotas, schemas, topics};
use purlin_backup::inventory::{INVENTORY, Kind};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionId;
use purlin_metadata::state::mirror::{Intake, Mirror, Phase};
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two checks while the director waits, or before it retries a cut-over step.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state that the controller's loops for one mirror share.
pub(crate) struct Director {
    /// The mirror's name, and the node on which it runs.
    pub(crate) task: Task,
    /// A round holds this lock, and so does a promotion while it copies from the source. A slow
    /// round could otherwise overwrite the promotion's newer data.
    pub(crate) round_lock: tokio::sync::Mutex<()>,
    /// This lock is held while schemas are copied.
    pub(crate) schema_lock: tokio::sync::Mutex<()>,
    /// When each source topic's end offsets were seen to move.
    pub(crate) end_offset_history: RefCell<EndOffsetHistory>,
}

/// Runs all of the director's loops for one mirror.
pub(crate) async fn run(task: Task) {
    task.with_progress(|mirror_progress| {
        (mirror_progress.problems, mirror_progress.sections) = Default::default()
    });
    let director = Director {
        task,
        round_lock: Default::default(),
        schema_lock: Default::default(),
        end_offset_history: Default::default(),
    };
    tokio::join!(
        director.run_rounds(),
        director.watch_source_end_offsets(),
        director.run_schema_rounds(),
        director.run_promotions(),
        director.advance_cutovers(),
        crate::fence::maintain_fences(&director.task)
    );
}

/// Waits for a whole round, and returns what it could not copy.
pub(crate) async fn sync_now(task: &Task) -> Result<Vec<String>> {
    let rounds_requested = task.with_progress(|mirror_progress| {
        mirror_progress.rounds_requested += 1;
        mirror_progress.rounds_requested
    });
    // The round that copies schemas is awaited for at most `RETRY_TIMEOUT`, because a large
    // registry could outlast the command's timeout. The registry's subjects are then listed as
    // behind.
    let began = Instant::now();
    let mut last_as_director = began;
    while task.with_progress(|mirror_progress| {
        mirror_progress.rounds_completed < rounds_requested
            || (mirror_progress.schema_rounds_completed < rounds_requested
                && began.elapsed() < RETRY_TIMEOUT)
    }) {
        // The wait fails only after this node has not been the director for a while, because a busy
        // controller can lose its lease for a moment and regain it.
        if task.node.is_director(&task.node.image()) {
            last_as_director = Instant::now();
        } else if last_as_director.elapsed() > ROUND_INTERVAL {
            return fail("the controller has changed; try again");
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut problems = status::local(task).problems;
    problems.retain(|job, _| !matches!(job, DirectorJob::CutOver | DirectorJob::Watch));
    match problems.get(&DirectorJob::Source) {
        Some(causes) => fail(causes.concat()),
        None => Ok(problems.into_values().flatten().collect()),
    }
}

/// Compares broker settings and quotas, which a mirror does not copy.
pub(crate) async fn compare(task: &Task, source: &Source) -> Result<Vec<Item>> {
    let (settings, quotas) = futures::join!(
        Box::pin(broker_settings::compare(task, source)),
        Box::pin(quotas::compare(task, source))
    );
    // The operator may waive any of these items, so that it does not block a promotion. That
    // includes a failure to read them, because some services that speak Kafka's protocol cannot
    // report settings or quotas at all.
    let items = [
        failure_as_gap(source, "settings", settings).await?,
        failure_as_gap(source, "quotas", quotas).await?,
    ];
    Ok(items.concat().into_iter().map(|finding| Item { is_waivable: true, ..finding }).collect())
}

/// When the next round is due. The pause is four times as long as the last round took, but between
/// 1 and 15 times `ROUND_INTERVAL`.
fn next_round_time(began: Instant) -> Instant {
    Instant::now() + (4 * began.elapsed()).clamp(ROUND_INTERVAL, 15 * ROUND_INTERVAL)
}

impl Director {
    /// Replaces the problems that the mirror's status shows for `job`, and logs when they begin.
    fn record_problems(&self, job: DirectorJob, outcome: Result<Vec<String>>) {
        let mut problems = outcome.unwrap_or_else(|error| vec![error.0]);
        problems.truncate(ROWS_MAX);
        self.task.with_progress(|mirror_progress| {
            if mirror_progress.problems.remove(&job).is_none()
                && let Some(cause) = problems.first()
            {
                purlin_base::warn!(mirror = self.task.name, cause, "a mirror is incomplete");
            }
            mirror_progress.problems.extend((!problems.is_empty()).then_some((job, problems)));
        });
    }

    fn mirror_matches(&self, wanted: impl Fn(&Mirror) -> bool) -> bool {
        self.task.mirror(&self.task.node.image()).is_ok_and(wanted)
    }

    /// Runs a round whenever one is due or requested.
    async fn run_rounds(&self) {
        let task = &self.task;
        let mut connected = None;
        loop {
            let began = Instant::now();
            let rounds_requested =
                task.with_progress(|mirror_progress| mirror_progress.rounds_requested);
            // The mirror's `intake` is `Closing` while all of its topics are being promoted, and
            // `Closed` once the whole mirror is cut over.
            let is_open = self.mirror_matches(|mirror| mirror.intake != Intake::Closed);
            let mut next = began + ROUND_INTERVAL;
            if self.mirror_matches(|mirror| !mirror.is_paused)
                && (is_open
                    || task
                        .node
                        .image()
                        .state()
                        .mirrored(&task.name)
                        .any(|mirrored| mirrored.1.is_promoted))
            {
                let _turn = self.round_lock.lock().await;
                let outcome = async {
                    let source = match connected.take() {
                        Some(source) => source,
                        None => Source::of(task).await?,
                    };
                    let began = Instant::now();
                    Box::pin(self.run_round(&source, is_open)).await?;
                    (connected, next) = (Some(source), next_round_time(began));
                    Ok(Vec::new())
                }
                .await;
                // After the whole mirror is cut over, a failure is not reported, because the source
                // is expected to go away.
                if is_open {
                    self.record_problems(DirectorJob::Source, outcome);
                }
            }
            task.with_progress(|mirror_progress| {
                mirror_progress.rounds_completed = rounds_requested
            });
            while Instant::now() < next
                && task.with_progress(|mirror_progress| mirror_progress.rounds_requested)
                    == rounds_requested
            {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Runs one round. `is_open` is false once the whole mirror is cut over.
    async fn run_round(&self, source: &Source, is_open: bool) -> Result<()> {
        let task = &self.task;
        source.cluster.forget_topics();
        if let Ok(written) = late_writes::watch(task, source).await {
            self.record_problems(DirectorJob::Watch, Ok(written));
        }
        if !is_open {
            let late = Box::pin(topics::new_source_topics(task, source)).await?;
            task.with_progress(|mirror_progress| {
                mirror_progress.sections.insert(DirectorJob::Watch, late.into())
            });
            // After a cut-over, only the groups' positions are still copied from the source.
            return groups::copy(task, source, &[]).await.map(drop);
        }
        let (source_topics, mut compared) =
            futures::try_join!(topics::SourceTopics::take(task, source), compare(task, source))?;
        for kind in INVENTORY {
            let (job, plural, outcome) = match kind {
                Kind::Rights => (
                    DirectorJob::Access,
                    "acls",
                    access::copy(task, source, &source_topics.selected, None).await,
                ),
                Kind::Settings => {
                    (DirectorJob::Configs, "settings", Ok(std::mem::take(&mut compared)))
                }
                Kind::Topics => (DirectorJob::Topics, "topics", source_topics.apply(task).await),
                Kind::Groups => {
                    (DirectorJob::Groups, "groups", groups::copy(task, source, &[]).await)
                }
                // These need no step of their own: share groups are copied with the groups, quotas
                // are compared with the settings, and users' memberships are copied with the ACLs.
                // Schemas have their own rounds.
                Kind::Memberships | Kind::Queues | Kind::Quotas | Kind::Schemas => continue,
            };
            publish(task, job, failure_as_gap(source, plural, outcome).await?).await?;
        }
        cutover::release(task, source, &source_topics.lineages, Phase::Copying).await?;
        source.confirm_cluster_id().await
    }

    /// Copies the schemas periodically, in rounds that are independent of the other ones.
    async fn run_schema_rounds(&self) {
        let task = &self.task;
        let mut connected = None;
        loop {
            let began = Instant::now();
            let rounds_requested =
                task.with_progress(|mirror_progress| mirror_progress.rounds_requested);
            if self.mirror_matches(|mirror| !mirror.is_paused && mirror.intake != Intake::Closed)
                && self.run_schema_round(&mut connected).await.is_err()
            {
                // The schemas' results are dropped as outdated. The error is not recorded, because
                // `run_rounds` already reports an unreachable source.
                task.with_progress(|mirror_progress| {
                    mirror_progress.sections.remove(&DirectorJob::Schemas)
                });
            }
            task.with_progress(|mirror_progress| {
                mirror_progress.schema_rounds_completed = rounds_requested
            });
            let next = next_round_time(began);
            while Instant::now() < next
                && task.with_progress(|mirror_progress| mirror_progress.rounds_requested)
                    == rounds_requested
            {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn run_schema_round(&self, connected: &mut Option<Source>) -> Result<()> {
        if self.mirror_matches(|mirror| mirror.settings.without_schemas) {
            return publish(&self.task, DirectorJob::Schemas, Vec::new()).await;
        }
        let source = match connected.take() {
            Some(source) => source,
            None => Source::of(&self.task).await?,
        };
        self.copy_schemas(&source).await?;
        *connected = Some(source);
        Ok(())
    }

    pub(crate) async fn copy_schemas(&self, source: &Source) -> Result<Vec<Item>> {
        let _turn = self.schema_lock.lock().await;
        let (items, _) = schemas::copy(&self.task, source, false).await?;
        publish(&self.task, DirectorJob::Schemas, items.clone()).await.map(|()| items)
    }

    /// Notes the times at which the end offsets of the source's topics move. This cluster's
    /// partition leaders report those offsets. A promotion uses these times to tell whether
    /// producers are still running.
    async fn watch_source_end_offsets(&self) {
        let task = &self.task;
        while self.mirror_matches(|mirror| !mirror.is_paused && mirror.intake != Intake::Closed) {
            let began = Instant::now();
            let mirror_progress = status::gather(task).await;
            let image = task.node.image();
            let ends = image.state().mirrored(&task.name).filter_map(|(topic, _)| {
                let end = |index| {
                    mirror_progress
                        .partitions
                        .get(&PartitionId::new(topic.id, index))?
                        .checkpoint
                        .source_end
                };
                let ends = topic
                    .partitions()
                    .map(|(index, _)| end(index).map(|offset| i128::from(offset.0)));
                Some((topic.name.to_string(), ends.sum::<Option<i128>>()?))
            });
            self.end_offset_history
                .borrow_mut()
                .note(task.node.host.clock.monotonic_ms(), ends.collect_tree());
            sleep((20 * began.elapsed()).clamp(ROUND_INTERVAL / 2, RETRY_TIMEOUT)).await;
        }
    }

    /// Carries out each promotion that the metadata asks for, and restarts one that fails.
    async fn run_promotions(&self) {
        loop {
            let image = self.task.node.image();
            if (self.mirror_matches(|mirror| mirror.intake == Intake::Closing)
                || !self.task.topics_in(Phase::Promoting).is_empty())
                && let Err(error) = super::promotion::run(self).await
            {
                purlin_base::warn!(
                    mirror = self.task.name,
                    cause = error.0,
                    "the promotion starts again"
                );
            }
            self.task.node.changed(&image, Duration::from_secs(1)).await;
        }
    }

    /// Keeps advancing the steps of cut-overs and failbacks that need no connection to the source.
    async fn advance_cutovers(&self) {
        let mut last_success = Instant::now();
        loop {
            let image = self.task.node.image();
            let outcome = cutover::advance(&self.task).await;
            let pause = if outcome.is_ok() {
                last_success = Instant::now();
                Duration::from_secs(1)
            } else {
                POLL_INTERVAL
            };
            if outcome.is_ok() || last_success.elapsed() > RETRY_TIMEOUT {
                self.record_problems(DirectorJob::CutOver, outcome.map(|()| Vec::new()));
            }
            self.task.node.changed(&image, pause).await;
        }
    }
}
