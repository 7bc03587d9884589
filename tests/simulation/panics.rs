//! Notices panics on this thread, also those that the code under test catches.

use purlin_base::types::mutant::Mutant;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `work`, and fails with its first panic. Panics under a planted bug are not printed.
pub fn caught<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            FIRST.set(FIRST.take().or_else(|| Some(panic.to_string())));
            let is_planted = Mutant::ALL.iter().any(|bug| bug.is_active());
            if !is_planted {
                print(panic);
            }
        }));
    });
    FIRST.take();
    let result = catch_unwind(AssertUnwindSafe(work));
    match FIRST.take() {
        Some(panic) => Err(panic.replace('\n', " ")),
        None => result.map_err(|_| "a panic".to_owned()),
    }
}
