//! The logging macros: those of `tracing`, with targets that do not depend on the crate.
//!
//! Users name targets such as `purlin::log` in `PURLIN_LOG` and in logger configs. The default
//! target, the module path, would be `purlin_storage`.

pub use tracing;

const ROOT: &[u8] = b"purlin";

/// A module path without its crate's name.
const fn within_crate(module: &str) -> &[u8] {
    let mut rest = module.as_bytes();
    while let [first, tail @ ..] = rest
        && *first != b':'
    {
        rest = tail;
    }
    rest
}

/// The length of a module's [`target`].
pub const fn target_length(module: &str) -> usize {
    ROOT.len() + within_crate(module).len()
}

/// A module path with `purlin` in place of its crate's name.
pub const fn target<const LENGTH: usize>(module: &str) -> [u8; LENGTH] {
    let mut target = [0; LENGTH];
    let (root, rest) = target.split_at_mut(ROOT.len());
    root.copy_from_slice(ROOT);
    rest.copy_from_slice(within_crate(module));
    target
}

/// The log target of the calling module, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {{
        const BYTES: [u8; $crate::logging::target_length(module_path!())] =
            $crate::logging::target(module_path!());
        const TEXT: &str = match std::str::from_utf8(&BYTES) {
            Ok(text) => text,
            Err(_) => unreachable!(),
        };
        TEXT
    }};
}

/// Logs an event at a level, with the calling module's target.
#[macro_export]
macro_rules! event {
    ($level:ident, $($fields:tt)+) => {{
        // `tracing` repeats the target's expression several times.
        const LOG_TARGET: &str = $crate::log_target!();
        $crate::logging::tracing::event!(
            target: LOG_TARGET,
            $crate::logging::tracing::Level::$level,
            { $($fields)+ }
        )
    }};
}

/// As `tracing::error!`.
#[macro_export]
macro_rules! error {
    ($($fields:tt)+) => { $crate::event!(ERROR, $($fields)+) };
}

/// As `tracing::warn!`.
#[macro_export]
macro_rules! warn {
    ($($fields:tt)+) => { $crate::event!(WARN, $($fields)+) };
}

/// As `tracing::info!`.
#[macro_export]
macro_rules! info {
    ($($fields:tt)+) => { $crate::event!(INFO, $($fields)+) };
}

/// As `tracing::debug!`.
#[macro_export]
macro_rules! debug {
    ($($fields:tt)+) => { $crate::event!(DEBUG, $($fields)+) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_target_is_the_module_path_below_purlin() {
        assert_eq!(log_target!(), "purlin::logging::tests");
        assert_eq!(&super::target("purlin_storage::log::wal"), b"purlin::log::wal");
        assert_eq!(&super::target("purlin_cli"), b"purlin");
    }
}
