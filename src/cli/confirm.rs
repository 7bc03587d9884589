//! Asks before a change that can lose data. Scripts are never asked.

use super::failure::Failure;
use super::output::printable;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

const ANSWER_BYTES_MAX: u64 = 256;

/// The flag of commands that may ask.
#[derive(Debug, clap::Args)]
pub(super) struct Confirm {
    /// Do not ask for confirmation on a terminal
    #[arg(short = 'y', long)]
    yes: bool,
}

impl Confirm {
    /// Whether [`Self::ask`] would put its question.
    pub(super) fn can_ask(&self) -> bool {
        !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Fails unless the user agrees, or cannot be asked.
    pub(super) fn ask(&self, question: &str) -> Result<(), Failure> {
        if !self.can_ask() {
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
