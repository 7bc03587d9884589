//! Reports the files that a pipeline's file source has not sent to their end. They appear in the
//! pipeline's status, and decide whether a run with `--exit-at-end` waits for more input. A `Tail`
//! is an open file that the source follows, and its *remainder* is what follows the last row that
//! was read.

use crate::connector::HeldBackInput;
use crate::file::rows::{AWAITS_WRITER, Remainder};
use crate::file::tail::{Framing, Tail};
use crate::report::Report;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The longest time that a run with `--exit-at-end` waits for rows without a line end.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Time that is added to the wait for a last row without a line end. All files share one wait,
/// which begins with the first such row. The margin lets that wait also cover files that were
/// written slightly later.
const WAIT_MARGIN: Duration = Duration::from_secs(2);

/// The most files that an error names.
const NAMED_MAX: usize = 5;

/// What the source remembers between two reports of unsent files.
#[derive(Default)]
pub(super) struct UnsentFiles {
    /// When a last row without a line end was first waited for. The wait is limited from then on,
    /// so that a file that keeps growing cannot keep a run from ending.
    waiting_since: Option<Instant>,
    /// Since when the check of a changed file against its checksum has been put off.
    unverified_since: Option<Instant>,
    /// The files that were last reported as stuck, so that the report is not repeated.
    reported: Vec<String>,
}

impl UnsentFiles {
    /// Reports the CSV files with unsent rows. It is called when all readable input has been read.
    pub(super) fn report_unsent(
        &mut self,
        tails: &mut dyn Iterator<Item = &Tail>,
        unreadable: &BTreeSet<PathBuf>,
        framing: &Framing,
        report: &Report,
    ) -> HeldBackInput {
        // `stuck` lists the files that cannot be sent any further, and is reported as an error.
        // `still_changing` lists those whose rest may yet be sent.
        let mut stuck = Vec::new();
        let mut still_changing = Vec::new();
        let mut expects_more_soon = false;
        stuck.extend(unreadable.iter().map(|path| path.display().to_string()));
        for tail in tails {
            let name =
                || format!("{} after byte {}", tail.path.display(), tail.position.mark.offset);
            let time_until_stable = tail.time_until_stable(framing);
            if tail.may_be_rewritten() {
                expects_more_soon |=
                    self.unverified_since.get_or_insert_with(Instant::now).elapsed() < WAIT_MAX;
            }
            let mut withhold = |cause: &str| {
                if !self.reported.contains(&name()) {
                    purlin_base::warn!("{} is not sent: {cause}", name());
                }
                stuck.push(name());
            };
            match tail.remainder() {
                _ if tail.unreadable_cause.is_some() => stuck.push(name()),
                Remainder::Nothing if tail.may_be_rewritten() => still_changing.push(name()),
                Remainder::Nothing => {}
                _ if tail.awaits_writer => withhold(AWAITS_WRITER),
                Remainder::Broken(cause) if time_until_stable.is_zero() => withhold(cause),
                Remainder::Broken(_) => still_changing.push(name()),
                Remainder::Row => {
                    let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
                    expects_more_soon |= waited + time_until_stable
                        <= WAIT_MAX.min(framing.rotate_wait + WAIT_MARGIN);
                    still_changing.push(name());
                }
            }
        }
        report.set_gauge(
            "unsent_files",
            "CSV files that cannot be sent to their end",
            stuck.len() as u64,
        );
        if !stuck.is_empty() && stuck != self.reported {
            report.set_last_error(&explain(&stuck));
        }
        self.reported = stuck;
        match [&self.reported[..], &still_changing].concat() {
            _ if expects_more_soon => HeldBackInput::Soon,
            all if all.is_empty() => HeldBackInput::Nothing,
            all => HeldBackInput::Withheld(explain(&all)),
        }
    }
}

/// Describes the files that cannot be read, for a source that reads plain lines and not CSV.
pub(super) fn unreadable(
    tails: &mut dyn Iterator<Item = &Tail>,
    paths: &BTreeSet<PathBuf>,
) -> HeldBackInput {
    let refused = tails.filter(|tail| tail.unreadable_cause.is_some()).map(|tail| &tail.path);
    let names = Vec::from_iter(
        refused
            .map(|path| path.display().to_string())
            .chain(paths.iter().map(|path| path.display().to_string())),
    );
    if names.is_empty() {
        return HeldBackInput::Nothing;
    }
    HeldBackInput::Withheld(format!(
        "not read: {}; a warning of this run has the cause",
        list(&names)
    ))
}

/// The error message about files that are not sent.
fn explain(files: &[String]) -> String {
    format!("not sent: {}; `purlin connect check` names the cause", list(files))
}

/// Joins the first `NAMED_MAX` names, and counts the rest.
fn list(files: &[String]) -> String {
    let (named, others) = files.split_at(files.len().min(NAMED_MAX));
    let others =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!("{}{others}", named.join(", "))
}
