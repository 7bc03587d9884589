//! The controller's work for one mirror: rounds that copy all but the records, and cut-overs.

use super::source::Source;
use super::status::Duty;
use super::{Result, Task, access, cutover, fail, groups, schemas, topics};
use crate::backup::inventory::{INVENTORY, Kind};
use crate::limits::mirror::{RETRY_TIMEOUT, ROUND_INTERVAL, ROWS_MAX};
use crate::metadata::state::mirror::{Intake, Mirror, Phase};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(50);

pub(super) struct Director {
    pub(super) task: Task,
    /// Held during a round, so that it cannot overwrite what a promotion has read later.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Held while schemas are copied.
    pub(super) registry: tokio::sync::Mutex<()>,
}

pub(super) async fn run(task: Task) {
    task.board(|it| it.problems.clear());
    let director = Director { task, turn: Default::default(), registry: Default::default() };
    tokio::join!(
        director.rounds(),
        director.schema_rounds(),
        director.promotions(),
        director.endings(),
        super::fence::pursue(&director.task)
    );
}

/// Waits for a whole round, and returns the topics that it could not copy.
pub(super) async fn sync_now(task: &Task) -> Result<Vec<String>> {
    let asked = task.board(|it| {
        it.asked += 1;
        it.asked
    });
    while task.board(|it| it.served) < asked {
        if !task.node.directs(&task.node.image()) {
            return fail("the controller has changed; try again");
        }
        sleep(POLL).await;
    }
    task.board(|it| match it.problems.get(&Duty::Source) {
        Some(causes) => fail(causes.concat()),
        None => Ok(it.problems.get(&Duty::Topics).cloned().unwrap_or_default()),
    })
}

/// Rounds take at most a fifth of the time, unless that would make them rare.
fn next_round(began: Instant) -> Instant {
    Instant::now() + (4 * began.elapsed()).clamp(ROUND_INTERVAL, 15 * ROUND_INTERVAL)
}

impl Director {
    fn note(&self, duty: Duty, outcome: Result<Vec<String>>) {
        let mut problems = outcome.unwrap_or_else(|error| vec![error.0]);
        problems.truncate(ROWS_MAX);
        self.task.board(|board| {
            if board.problems.remove(&duty).is_none()
                && let Some(cause) = problems.first()
            {
                purlin_base::warn!(mirror = self.task.name, cause, "a mirror is incomplete");
            }
            board.problems.extend((!problems.is_empty()).then_some((duty, problems)));
        });
    }

    fn is(&self, wanted: impl Fn(&Mirror) -> bool) -> bool {
        self.task.mirror(&self.task.node.image()).is_ok_and(wanted)
    }

    async fn rounds(&self) {
        let (task, mut connected) = (&self.task, None);
        loop {
            let (began, asked) = (Instant::now(), task.board(|it| it.asked));
            let is_open = self.is(|it| it.intake != Intake::Closed);
            let mut next = began + ROUND_INTERVAL;
            if self.is(|it| !it.is_paused)
                && (is_open
                    || task.node.image().state().mirrored(&task.name).any(|it| it.1.is_promoted))
            {
                let _turn = self.turn.lock().await;
                let outcome = async {
                    let source = match connected.take() {
                        Some(source) => source,
                        None => Source::of(task).await?,
                    };
                    let began = Instant::now();
                    Box::pin(self.round(&source, is_open)).await?;
                    (connected, next) = (Some(source), next_round(began));
                    Ok(Vec::new())
                }
                .await;
                // After a cut-over, the source is expected to go away.
                if is_open {
                    self.note(Duty::Source, outcome);
                }
            }
            task.board(|it| it.served = asked);
            while Instant::now() < next && task.board(|it| it.asked) == asked {
                sleep(POLL).await;
            }
        }
    }

    async fn round(&self, source: &Source, is_open: bool) -> Result<()> {
        let task = &self.task;
        source.cluster.forget_topics();
        // After a cut-over, only positions follow the source.
        let survey = if is_open { Some(topics::Survey::take(task, source).await?) } else { None };
        for kind in INVENTORY {
            match (kind, &survey) {
                (Kind::Rights, Some(survey)) => {
                    self.note(Duty::Access, access::copy(task, source, &survey.selected).await);
                }
                (Kind::Topics, Some(survey)) => {
                    self.note(Duty::Configs, Ok(survey.unreadable()));
                    let failed = survey.apply(task).await;
                    self.note(
                        Duty::Topics,
                        failed.map(|it| [it, survey.conflicts.clone()].concat()),
                    );
                    cutover::release(task, source, &survey.lineages, Phase::Copying).await?;
                }
                (Kind::Rights | Kind::Topics, None) => {}
                (Kind::Groups, _) => {
                    if let Ok(written) = cutover::watch(task, source).await {
                        self.note(Duty::Watch, Ok(written));
                    }
                    let groups = groups::copy(task, source, &[]).await;
                    if is_open {
                        self.note(Duty::Groups, groups);
                    }
                }
                // Queues and groups' configs go with the groups, and schemas have their own rounds.
                // The report lists the other settings, and the quotas, as not copied.
                (Kind::Queues | Kind::Schemas | Kind::Settings | Kind::Quotas, _) => {}
            }
        }
        source.confirm().await
    }

    async fn schema_rounds(&self) {
        let mut connected = None;
        while self
            .is(|it| !it.is_paused && it.intake != Intake::Closed && !it.settings.without_schemas)
        {
            if connected.is_none() {
                connected = Source::of(&self.task).await.ok();
            }
            let began = Instant::now();
            if let Some(source) = connected.take() {
                let _turn = self.registry.lock().await;
                let outcome = schemas::copy(&self.task, &source).await;
                connected = outcome.is_ok().then_some(source);
                self.note(Duty::Schemas, outcome.map(|()| Vec::new()));
            }
            tokio::time::sleep_until(next_round(began)).await;
        }
    }

    async fn promotions(&self) {
        loop {
            let image = self.task.node.image();
            if (self.is(|it| it.intake == Intake::Closing)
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

    /// The steps that need no source.
    async fn endings(&self) {
        let mut finished = Instant::now();
        loop {
            let image = self.task.node.image();
            let outcome = cutover::advance(&self.task).await;
            let pause = if outcome.is_ok() {
                finished = Instant::now();
                Duration::from_secs(1)
            } else {
                POLL
            };
            if outcome.is_ok() || finished.elapsed() > RETRY_TIMEOUT {
                self.note(Duty::CutOver, outcome.map(|()| Vec::new()));
            }
            self.task.node.changed(&image, pause).await;
        }
    }
}
