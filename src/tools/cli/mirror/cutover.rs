//! `purlin mirror promote` and `failover`, which end the copying of topics from a source cluster
//! and make them writable here. A promotion waits until everything is copied. A failover does not
//! wait, so it works even if the source is down. Once either has begun, the cluster completes it
//! even if this command ends.
//!
//! A *gap* is something that the source has and this cluster lacks, such as a topic or a group. The
//! *readiness list* names the gaps, and a *waiver* lets a promotion proceed despite one.

use super::fence::{self, FenceFlags};
use super::{Mirror, MirrorArgs, POLL, WAIT_MAX, pattern_strings, show};
use crate::confirm::Confirm;
use purlin_mirror::api::{Command, Description, ItemState, Readiness, Scope, State, check_waiver};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::printable;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::counted;
use std::time::Instant;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only the topics that match; may be repeated
    #[arg(short = 't', long = "topic", value_name = "GLOB", value_delimiter = ',')]
    topics: Vec<glob::Pattern>,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    pub(super) mirror: MirrorArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PromoteArgs {
    /// Accept a gap from now on, as with `update --waive`; may be repeated
    #[arg(long, value_name = "ITEM", value_parser = check_waiver)]
    waive: Vec<String>,
    #[command(flatten)]
    pub(super) args: Args,
}

pub(super) async fn promote(PromoteArgs { waive, args }: PromoteArgs) -> Result<(), Failure> {
    run(args, None, waive).await
}

/// Describes the mirror as if it had only the topics that match `patterns`, if there are any.
async fn describe_matching(
    mirror: &Mirror<'_>,
    patterns: &[glob::Pattern],
) -> Result<Description, Failure> {
    let mut description = mirror.describe().await?;
    if !patterns.is_empty() {
        description
            .topics
            .retain(|topic| patterns.iter().any(|pattern| pattern.matches(&topic.topic)));
        description.state =
            description.topics.iter().map(|topic| topic.state).max().unwrap_or(description.state);
        description.lag =
            description.topics.iter().fold(Default::default(), |all, topic| topic.lag.and(all));
    }
    Ok(description)
}

/// Starts a promotion, or a failover if one is given, and waits until the topics accept writes.
pub(super) async fn finish(
    mirror: &Mirror<'_>,
    patterns: &[glob::Pattern],
    failover: Option<FenceFlags>,
) -> Result<Description, Failure> {
    let is_planned = failover.is_none();
    match failover {
        None => mirror.query::<()>(|| Command::Promote(pattern_strings(patterns))).await?,
        Some(fencing) => fencing.fail_over(mirror, &pattern_strings(patterns)).await?,
    }
    let line = StatusLine::new();
    let mut progressed_at = Instant::now();
    let outcome = loop {
        let description = describe_matching(mirror, patterns).await?;
        match (description.state, &description.refusal) {
            (state, _) if state.is_open() => break Ok(description),
            // While the cluster has a controller, it enforces the promotion's timeout itself. This
            // command then restarts its own timer and keeps waiting.
            (State::Promoting, _)
                if mirror.cluster.refresh(Some(&[])).await.is_ok()
                    && mirror.cluster.snapshot().controller.is_some() =>
            {
                progressed_at = Instant::now()
            }
            (state, Some(cause)) if is_planned && state < State::Promoting => {
                break Err(Failure::new(
                    format!("nothing was promoted: {}", show::refusal(cause)),
                    "fix that and run it again; mirroring goes on. If the source is lost: purlin mirror failover",
                ));
            }
            _ if progressed_at.elapsed() > WAIT_MAX => {
                break Err(Failure::new(
                    format!("the cut-over is not finished: {}", show::progress(&description)),
                    "purlin cluster health; the cluster finishes it when it can",
                ));
            }
            _ => {}
        }
        line.show(&show::progress(&description));
        tokio::time::sleep(POLL).await;
    };
    line.finish();
    outcome
}

/// Runs a failover if `failover` is given, and otherwise a promotion. `waive` names gaps to accept.
pub(super) async fn run(
    args: Args,
    failover: Option<FenceFlags>,
    waive: Vec<String>,
) -> Result<(), Failure> {
    let is_planned = failover.is_none();
    let mirror = args.mirror.open_to_change().await?;
    let name = &args.mirror.name;
    let before = describe_matching(&mirror, &args.topics).await?;
    let topics = counted(before.topics.len(), "topic");
    // Gaps are left out for a promotion, which checks them again and reports them itself.
    let problems = if is_planned {
        show::problems_outside_readiness(&before)
    } else {
        before.problems.clone()
    };
    problems.iter().for_each(|problem| warn(&printable(problem)));
    let mut checklist = before.readiness.clone();
    if is_planned && checklist.is_some() {
        // The readiness list is requested again, because the one in the description lacks the
        // values that differ and the commands that set them.
        let scope = Scope { topics: pattern_strings(&args.topics), waivers: Vec::new() };
        checklist = mirror
            .query::<Readiness>(|| Command::Readiness(scope.clone()))
            .await
            .ok()
            .or(checklist);
    }
    // Noted items differ from the source on purpose, and do not block the cut-over.
    let noted = checklist.iter().flat_map(|readiness| readiness.with(ItemState::Noted));
    noted
        .filter(|check| matches!(check.kind(), "group" | "setting" | "quota" | "user"))
        .for_each(|check| warn(&printable(&check.to_string())));
    if is_planned
        && before.state == State::FailedOver
        && before.topics.iter().all(|topic| topic.state == State::FailedOver)
    {
        let cause =
            "nothing was promoted: these topics were failed over, and have not been copied since";
        let verify = args.mirror.common.connect.suggest(&format!("purlin mirror verify {name}"));
        return Err(Failure::new(cause, format!("{verify}, to see what they lack")));
    }
    args.confirm.prompt(&match is_planned {
        true => format!("Stop copying {topics} of mirror {name}, and accept writes here?"),
        false => format!(
            "Fail over {topics} of mirror {name}? It is {} s behind. {}",
            before.lag.lag_seconds,
            purlin_admin_api::risks::FAIL_OVER.text
        ),
    })?;
    mirror.waive(waive, Vec::new()).await?;
    let mut after = finish(&mirror, &args.topics, failover).await?;
    let topics = counted(after.topics.len(), "topic");
    // A failover by someone else can overtake this promotion. Comparing the counts excludes topics
    // that were failed over earlier.
    let [failed_over_before, failed_over_after] = [&before, &after].map(|mirror| {
        mirror.topics.iter().filter(|topic| topic.state == State::FailedOver).count()
    });
    let promoted = counted(after.topics.len() - failed_over_after, "topic");
    let mut text = format!("promoted {promoted} of mirror {name}; point the clients here\n");
    if !is_planned || failed_over_after > failed_over_before {
        after.lag.lag_seconds = before.lag.lag_seconds;
        text = format!(
            "failed over {topics} of mirror {name}; the last known lag was {} and {} s\n",
            counted(after.lag.lag_records as usize, "record"),
            after.lag.lag_seconds
        );
        text += &fence::outcome(&after);
    }
    for topic in &after.topics {
        for row in &topic.partitions {
            let label = format!("{}-{}", topic.topic, row.partition);
            text.extend(row.aborted.iter().map(|offset| {
                format!("aborted the open transaction of {label} that began at offset {offset}\n")
            }));
        }
    }
    // Fencing a topic makes the source refuse writes to it. The user is warned about the promoted
    // topics that are not fenced.
    let unfenced: String = after
        .topics
        .iter()
        .filter(|topic| topic.state == State::Promoted && !topic.is_source_fenced)
        .map(|topic| format!(" --topic {}", topic.topic))
        .collect();
    if !unfenced.is_empty() {
        text += &format!(
            "the source may still accept writes, which are not copied; to refuse them:\n  purlin acl add -b SOURCE --deny --user '*' --operation Write{unfenced}\n"
        );
    }
    text += &show::accepted_gaps(&after);
    args.mirror.common.output.one(&after, |_| Ok(text))
}
