//! Log levels that can change while the process runs.
//!
//! A logger is a `tracing` target, such as `purlin::partition`. It inherits the level of its
//! nearest configured ancestor. Level names are Kafka's.

use super::sync::{Mutex, MutexGuard};
use crate::ordered::CollectTree as _;
use std::collections::BTreeMap;
use tracing::level_filters::LevelFilter;

/// The logger that all others inherit from.
pub const ROOT: &str = "root";

/// Kafka's level names. Nothing is logged as FATAL, so that level equals OFF.
pub const LEVELS: [&str; 7] = ["OFF", "FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The loggers that are always listed, even if the log filter at startup does not name them.
const TARGETS: [&str; 11] = [
    ROOT,
    "openraft",
    "purlin",
    "purlin::coordinator",
    "purlin::env",
    "purlin::kafka",
    "purlin::log",
    "purlin::metadata",
    "purlin::node",
    "purlin::partition",
    "purlin::rpc",
];

type Reload = Box<dyn Fn(&str) + Send>;

/// The log levels of the process. They are global, because the `tracing` subscriber is.
static LOGGERS: Mutex<Loggers> =
    Mutex::new(Loggers { startup: String::new(), changed: BTreeMap::new(), reload: None });

struct Loggers {
    /// The `EnvFilter` directives that the process started with.
    startup: String,
    /// The levels that were set since the start, by logger.
    changed: BTreeMap<String, &'static str>,
    /// Installs new directives. It is absent in a program that embeds a node and installs its own
    /// subscriber.
    reload: Option<Reload>,
}

fn lock() -> MutexGuard<'static, Loggers> {
    LOGGERS.lock()
}

/// Registers the directives in force, and the function that replaces them.
pub fn install(startup: String, reload: impl Fn(&str) + Send + 'static) {
    *lock() = Loggers { startup, changed: BTreeMap::new(), reload: Some(Box::new(reload)) };
}

/// Every logger with its effective level.
pub fn levels() -> BTreeMap<String, &'static str> {
    lock().levels()
}

/// Sets levels; `None` restores a logger's level at startup.
pub fn set(changes: Vec<(String, Option<&'static str>)>) {
    let mut loggers = lock();
    for (name, level) in changes {
        match level {
            Some(level) => loggers.changed.insert(name, level),
            None => loggers.changed.remove(&name),
        };
    }
    if let Some(reload) = &loggers.reload {
        reload(&loggers.directives());
    }
}

/// The logger and level of a directive; `None` for one that selects by span or field.
fn parse(directive: &str) -> Option<(&str, &'static str)> {
    let (name, level) = directive.split_once('=').unwrap_or((ROOT, directive));
    let level = level.parse::<LevelFilter>().ok().filter(|_| !level.is_empty())?.to_string();
    let level = LEVELS.iter().find(|known| known.eq_ignore_ascii_case(&level))?;
    (!name.contains('[')).then_some((name, level))
}

impl Loggers {
    fn levels(&self) -> BTreeMap<String, &'static str> {
        let mut configured: BTreeMap<&str, &str> =
            self.startup.split(',').filter_map(parse).collect_tree();
        configured.extend(self.changed.iter().map(|(name, level)| (name.as_str(), *level)));
        let level = |name: &str| {
            let ancestors =
                std::iter::successors(Some(name), |name| Some(name.rsplit_once("::")?.0));
            ancestors.chain([ROOT]).find_map(|name| configured.get(name).copied()).unwrap_or("OFF")
        };
        let names = TARGETS.into_iter().chain(configured.keys().copied());
        names.map(|name| (name.to_owned(), level(name))).collect_tree()
    }

    /// The `EnvFilter` directives of the startup, with the changed levels applied.
    fn directives(&self) -> String {
        let is_kept = |directive: &&str| {
            parse(directive).is_none_or(|(name, _)| !self.changed.contains_key(name))
        };
        let kept = self.startup.split(',').filter(is_kept).map(str::to_owned);
        let changed = self.changed.iter().map(|(name, level)| {
            let level = if *level == "FATAL" { "OFF" } else { level };
            if name == ROOT { level.to_owned() } else { format!("{name}={level}") }
        });
        kept.chain(changed).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_replace_directives_and_children_inherit() {
        let startup = "info,openraft=error,sled=warn,[span]=trace".to_owned();
        let changed = [("purlin", "DEBUG"), ("openraft", "FATAL"), (ROOT, "WARN")];
        let changed = changed.map(|(name, level)| (name.to_owned(), level)).into();
        let loggers = Loggers { startup, changed, reload: None };
        assert_eq!(loggers.directives(), "sled=warn,[span]=trace,openraft=OFF,purlin=DEBUG,WARN");
        let levels = loggers.levels();
        let shown = ["purlin::log", "openraft", "sled", ROOT].map(|name| levels[name]);
        assert_eq!(shown, ["DEBUG", "FATAL", "WARN", "WARN"]);
    }
}
