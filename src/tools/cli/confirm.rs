//! Shows what a change puts at risk, and asks the user to confirm it.

use purlin_admin_api::risks::Risk;
use purlin_client_core::admin::assessment::{Assessment, Assessor};
use purlin_client_core::admin::{Admin, ConfigChange, Resource};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use purlin_terminal::progress::note;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

/// The most bytes that are read of the user's answer.
const ANSWER_BYTES_MAX: u64 = 256;

/// Whether stderr is a terminal. If it is not, commands skip the requests that assess a change's
/// risks.
pub(super) fn is_stderr_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Whether a person typed this command. An interactive shell gives each command a process group of its
/// own, while the commands of a script share the script's, also on a terminal.
pub(super) fn is_run_interactively() -> bool {
    use nix::unistd::{getpgid, getpgrp, getppid};
    // A parent outside this PID namespace has the id 0.
    let parent = getppid();
    parent.as_raw() == 0 || getpgid(Some(parent)) != Ok(getpgrp())
}

/// Prints the fixed warning text of a risky change, if stderr is a terminal.
pub(super) fn show_risk(risk: Risk) {
    if is_stderr_terminal() {
        note(risk.text);
    }
}

/// Fails if the cluster will refuse any of the changes. Otherwise shows on a terminal what the
/// changes destroy, and how to undo that.
pub(super) fn show_assessments(assessments: &[Assessment]) -> Result<(), Failure> {
    if let Some(refusal) = assessments.iter().find_map(|assessment| assessment.refusal.as_ref()) {
        return Err(Failure::plain(refusal));
    }
    for Assessment { effects, undo, .. } in assessments.iter().filter(|_| is_stderr_terminal()) {
        let sentences = effects.iter().chain(undo.iter().map(|undo| &undo.text));
        sentences.for_each(|sentence| note(&printable(sentence)));
        if let Some(command) = undo.as_ref().and_then(|undo| undo.command.as_ref()) {
            note(&format!("  {}", printable(command)));
        }
    }
    Ok(())
}

/// Assesses what a change of configs would destroy. The result is empty unless stderr is a
/// terminal.
pub(super) async fn assess_configs(
    admin: &Admin,
    resource: &Resource,
    changes: &[ConfigChange],
) -> Result<Assessment, Failure> {
    if !is_stderr_terminal() || changes.is_empty() {
        return Ok(Assessment::default());
    }
    // An invalid change needs no confirmation. The real request reports why it is refused.
    if admin.alter_configs(resource, changes, true).await.is_err() {
        return Ok(Assessment::default());
    }
    Ok(Assessor::new(admin).config_change(resource, changes).await?)
}

/// The flag of commands that may ask.
#[derive(Debug, clap::Args)]
pub(super) struct Confirm {
    /// Do not ask for confirmation on a terminal
    #[arg(short = 'y', long)]
    yes: bool,
}

impl Confirm {
    /// Whether [`Self::prompt`] would prompt the user.
    pub(super) fn can_prompt(&self) -> bool {
        !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Shows the risk, and prompts for confirmation unless a script runs the command.
    pub(super) fn confirm_risk(&self, risk: Risk, question: &str) -> Result<(), Failure> {
        show_risk(risk);
        if is_run_interactively() { self.prompt(question) } else { Ok(()) }
    }

    /// Shows the assessments, and prompts for confirmation unless the changes are harmless or a
    /// script runs the command. Fails if the cluster will refuse a change.
    pub(super) fn review(&self, assessments: &[Assessment]) -> Result<(), Failure> {
        show_assessments(assessments)?;
        let is_harmless = assessments.iter().all(|assessment| assessment.effects.is_empty());
        if is_harmless || !is_run_interactively() { Ok(()) } else { self.prompt("Continue?") }
    }

    /// Prompts the user, and fails unless the answer is yes. It succeeds without a prompt with
    /// `--yes` or without a terminal. Unlike `confirm_risk` and `review`, it prompts on a terminal
    /// even if a script runs the command, as existing scripts expect.
    pub(super) fn prompt(&self, question: &str) -> Result<(), Failure> {
        if !self.can_prompt() {
            return Ok(());
        }
        write!(io::stderr(), "{} [y/N] ", printable(question))?;
        let mut answer = Vec::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_until(b'\n', &mut answer)?;
        match answer.trim_ascii().to_ascii_lowercase().as_slice() {
            b"y" | b"yes" => Ok(()),
            _ => {
                Err(Failure::new("not confirmed; nothing was changed", "answer yes, or add --yes"))
            }
        }
    }
}
