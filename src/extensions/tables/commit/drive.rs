//! Retries a pipeline's commit to a destination, such as a table, until it is known whether the
//! commit has taken effect.
//!
//! Each commit also stores the pipeline's *position*, which has its offsets and tells which writer
//! committed. The *base* is the version of the destination that the commit builds on.
//!
//! An attempt is *in doubt* if it ended in an outage, so that it may have taken effect or still
//! may.

use super::rules::{Position, Proposal, Step, StopReason};
use purlin_pipelines::{Error, Reply};
use std::time::Duration;

/// How many races one commit may lose to other writers. After a lost race the commit is retried at
/// once, because a pause would favour those writers.
const RACES_MAX: u32 = 50;

/// How many times one commit may fail before the pipeline reports an outage.
const FAILURES_MAX: u32 = 3;

/// How many refusals of a commit count as temporary. Some catalogs refuse a valid commit in order
/// to throttle the writer.
const REFUSALS_MAX: u32 = 2;

const BACKOFF: Duration = Duration::from_millis(100);

/// A destination that stores a position, together with the change that is being committed.
pub(crate) trait CommitTarget: Send {
    /// The position in the base that was last read or written.
    fn stored(&self) -> &Position;

    /// Reads the newest base.
    fn reload(&mut self) -> Reply<'_, ()>;

    /// Commits on condition that the base is still current. After an outage, the outcome is
    /// unknown.
    fn attempt(&mut self, to: Position) -> Reply<'_, Attempt>;

    /// Deletes the files of the change. It is called only if no attempt has taken effect or still
    /// can.
    fn discard(&mut self) -> Reply<'_, ()> {
        Box::pin(async { Ok(()) })
    }
}

/// The result of one attempt to commit.
pub(crate) enum Attempt {
    Committed,
    /// Another version was committed since the base was read. That version may include this commit,
    /// for example from an earlier attempt that is in doubt.
    Raced,
    /// The change does not apply to this base. Nothing was sent.
    Inapplicable,
    /// The destination rejected the commit as invalid, for the given reason.
    Refused(String),
    /// The destination did not apply the commit, for a reason that may be temporary, such as a
    /// missing permission.
    Denied(String),
}

/// The final result of a commit, after all its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// Another writer has changed the files that the commit relies on. The commit can no longer
    /// take effect.
    Conflict,
}

/// Attempts the commit, and retries it until its outcome is known or a retry limit is reached.
pub(crate) async fn drive(
    target: &mut dyn CommitTarget,
    proposal: &Proposal,
) -> Result<Outcome, Error> {
    let mut races = 0;
    let mut failures = 0;
    let mut refusals = 0;
    // `refusals` counts both `Refused` and `Denied` attempts. If any was `Denied`, giving up is
    // reported as an outage, because the `Refused` ones alone are too few to prove that the commit
    // is invalid.
    let mut refusal: Option<String> = None;
    let mut error: fn(String) -> Error = invalid;
    while let Step::Write(to) = proposal.step(target.stored()).map_err(stop_error)? {
        // The limit on refusals is checked only after a reload has shown that the commit is
        // missing. A gateway in front of the catalog may retry a request, and that retry can be
        // refused although the first try has committed.
        if let Some(cause) = refusal.take().filter(|_| refusals > REFUSALS_MAX) {
            return Err(error(give_up(target, &cause, failures > 0).await));
        }
        match target.attempt(to).await {
            Ok(Attempt::Committed) => break,
            Ok(Attempt::Inapplicable) => return Ok(Outcome::Conflict),
            Ok(Attempt::Raced) if races < RACES_MAX => races += 1,
            Ok(Attempt::Raced) => {
                return Err(Error::Outage(format!(
                    "other writers committed first, {RACES_MAX} times in a row"
                )));
            }
            Ok(Attempt::Refused(cause)) => refusal = Some(cause),
            Ok(Attempt::Denied(cause)) => (refusal, error) = (Some(cause), Error::Outage),
            Err(Error::Outage(cause)) if failures < FAILURES_MAX => {
                purlin_base::debug!("a commit is in doubt: {cause}");
                tokio::time::sleep(BACKOFF * failures).await;
                failures += 1;
            }
            Err(error) => return Err(error),
        }
        if refusal.is_some() {
            tokio::time::sleep(BACKOFF * refusals).await;
            refusals += 1;
        }
        target.reload().await?;
    }
    Ok(Outcome::Done)
}

fn invalid(cause: String) -> Error {
    Error::Fatal(format!("{cause}; remove the cause, and run the pipeline again"))
}

/// Deletes the commit's files, and returns the error message. The files stay if an attempt is in
/// doubt, because it may still arrive.
async fn give_up(target: &mut dyn CommitTarget, cause: &str, is_in_doubt: bool) -> String {
    let files = if is_in_doubt {
        "its files stay for the upkeep of the next run, because an earlier attempt is in doubt"
            .to_owned()
    } else {
        match target.discard().await {
            Ok(()) => "its files were deleted".to_owned(),
            Err(error) => format!("its files stay for the upkeep of the next run ({error})"),
        }
    };
    format!("{cause}; {files}")
}

/// Converts the reason why a writer must stop into the pipeline's error.
pub(crate) fn stop_error(stop: StopReason) -> Error {
    match stop {
        StopReason::Fenced => Error::Fenced,
        StopReason::Moved => {
            Error::Outage("the stored position has moved; continuing from there".into())
        }
        StopReason::Erased => Error::Fatal(
            "the pipeline's position was removed from the table's properties; put it back, or run \
             the pipeline again to add the whole topic once more"
                .into(),
        ),
    }
}
