//! The features that only a development build has: further assertions, planted bugs and a warning
//! that the build is slow. A *planted bug*, or mutant, is a deliberate defect that can be switched
//! on to check that the tests detect it.
//!
//! Of the workspace's crates, only this crate has debug assertions in the dev profile. The others
//! go without, because debug assertions also switch on the standard library's checks of unsafe
//! code, which slow down both the compiler and the program. They must therefore test
//! `IS_DEVELOPMENT_BUILD` instead of `cfg(debug_assertions)`.

/// Whether this is a development build, as `cargo run` and `cargo test` make.
pub const IS_DEVELOPMENT_BUILD: bool = cfg!(debug_assertions);

/// Whether this build has the planted bugs.
pub const HAS_PLANTED_BUGS: bool = IS_DEVELOPMENT_BUILD || cfg!(feature = "mutants");

/// The variable that names the planted bug of a process.
pub const BUG_VARIABLE: &str = "PURLIN_MUTANT";

/// The name and value of the variable that must accompany [`BUG_VARIABLE`]. New users run a
/// development build, so a single stray variable must not cost them data.
pub const CONFIRMATION: (&str, &str) = ("PURLIN_MUTANT_CONFIRM", "lose-data");

/// The variable that, set to 1, makes a development build use the fallbacks for systems other than
/// Linux.
pub const PORTABLE_VARIABLE: &str = "PURLIN_PORTABLE";

/// The variable that makes a node's flushes alternate between the write-ahead log and the segments,
/// whatever the load. It only costs speed, and `purlin torture` sets it, so every build has it.
pub const ALTERNATE_FLUSHES_VARIABLE: &str = "PURLIN_ALTERNATE_FLUSHES";

/// As `assert!`, but only in a development build.
#[macro_export]
macro_rules! dev_assert {
    ($($argument:tt)+) => {
        if $crate::development::IS_DEVELOPMENT_BUILD {
            assert!($($argument)+);
        }
    };
}

/// In a development build, logs how to get the optimised one.
pub fn warn_of_speed() {
    if IS_DEVELOPMENT_BUILD {
        crate::warn!(
            "this is a slower development build; for real use and for measurements, run \
             `cargo install --locked --path .` in the clone"
        );
    }
}

/// The variables that switch a planted bug on in a child process.
#[must_use]
pub fn bug_variables(name: &str) -> [(String, String); 2] {
    [(BUG_VARIABLE, name), CONFIRMATION].map(|(key, value)| (key.to_owned(), value.to_owned()))
}
