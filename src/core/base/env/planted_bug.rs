//! Reads from the environment which planted bug a process runs with. A *planted bug*, or mutant, is
//! a deliberate defect that can be switched on to check that the tests detect it.

use crate::development::{BUG_VARIABLE, CONFIRMATION, HAS_PLANTED_BUGS};
use crate::types::mutant::{Mutant, active};

/// Switches on the planted bug that [`bug_variables`](crate::development::bug_variables) name, and
/// otherwise keeps all of them off.
///
/// # Errors
/// When the bug is unknown, or the second variable, which confirms that data may be lost, is not
/// set.
pub fn plant_from_environment() -> Result<(), String> {
    let Some(name) = std::env::var(BUG_VARIABLE).ok().filter(|_| HAS_PLANTED_BUGS) else {
        active::for_this_process(None);
        return Ok(());
    };
    let bug = Mutant::by_name(&name)
        .ok_or_else(|| format!("{BUG_VARIABLE}: there is no mutant '{name}'"))?;
    let (key, value) = CONFIRMATION;
    // A build with the `mutants` feature needs no confirming variable, because it was made for
    // this.
    if !cfg!(feature = "mutants") && std::env::var(key).as_deref() != Ok(value) {
        return Err(format!(
            "{BUG_VARIABLE} switches on a planted bug that can lose data; unset it, or confirm \
             with {key}={value}"
        ));
    }
    active::for_this_process(Some(bug));
    Ok(())
}
