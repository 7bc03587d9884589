//! The logging macros: those of `tracing`, with targets that do not depend on the crate.
//!
//! Users name targets such as `purlin::log` in `PURLIN_LOG` and in logger configs. The default
//! target, the module path, would be `purlin_storage` instead, and would change when code moves
//! between crates.

pub use tracing;

/// The start of every log target.
const ROOT: &[u8] = b"purlin";

/// The crates whose loggers do not have the crate's name, each with the text that follows [`ROOT`]
/// in its targets.
const LOGGERS: [(&str, &str); 5] = [
    ("purlin_base", ""),
    ("purlin_broker", ""),
    ("purlin_records", ""),
    ("purlin_replication", ""),
    ("purlin_storage", "::log"),
];

/// Returns the two parts of a module's target that follow [`ROOT`]. For a crate in `LOGGERS`, they
/// are its text there, and the module path after the crate's name. For any other crate, they are
/// `::`, and the module path without a leading `purlin_`.
const fn parts(module: &str) -> (&[u8], &[u8]) {
    let module = module.as_bytes();
    let mut row = 0;
    while row < LOGGERS.len() {
        let (name, logger) = LOGGERS[row];
        if let Some(rest @ ([] | [b':', ..])) = strip_prefix(module, name.as_bytes()) {
            return (logger.as_bytes(), rest);
        }
        row += 1;
    }
    match strip_prefix(module, b"purlin_") {
        Some(rest) => (b"::", rest),
        None => (b"::", module),
    }
}

/// Replaces the standard `strip_prefix`, which cannot run at compile time.
const fn strip_prefix<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    match (text, prefix) {
        (_, []) => Some(text),
        ([first, text @ ..], [wanted, prefix @ ..]) if *first == *wanted => {
            strip_prefix(text, prefix)
        }
        _ => None,
    }
}

/// The length of a module's [`target`].
pub const fn target_length(module: &str) -> usize {
    let (logger, rest) = parts(module);
    ROOT.len() + logger.len() + rest.len()
}

/// The log target of a module: `purlin_node::start` logs as `purlin::node::start`.
pub const fn target<const LENGTH: usize>(module: &str) -> [u8; LENGTH] {
    let (logger, rest) = parts(module);
    let mut target = [0; LENGTH];
    let (start, end) = target.split_at_mut(ROOT.len());
    start.copy_from_slice(ROOT);
    let (middle, end) = end.split_at_mut(logger.len());
    middle.copy_from_slice(logger);
    end.copy_from_slice(rest);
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
        assert_eq!(&super::target("purlin_storage::wal"), b"purlin::log::wal");
        assert_eq!(&super::target("purlin_replication::partition"), b"purlin::partition");
        assert_eq!(&super::target("purlin_node::start"), b"purlin::node::start");
        assert_eq!(&super::target("purlin_records_2"), b"purlin::records_2");
        assert_eq!(&super::target("purlin_cli"), b"purlin::cli");
    }
}
