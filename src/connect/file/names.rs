//! Finds the files that match a source's patterns, and their rotated predecessors.
//!
//! `app.log.1` and `app.log-20260101` are predecessors of `app.log`. They are followed although
//! `*.log` does not match them: a file may be created and rotated between two scans.

use crate::connect::error::Error;
use crate::limits::connect as limits;
use glob::{MatchOptions, Pattern};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// As in a shell, `*` does not match a leading dot.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

const COMPRESSED: [&str; 6] = ["gz", "zst", "bz2", "xz", "lz4", "zip"];

/// One entry of `paths`.
#[derive(Debug, Clone)]
pub(super) struct Glob {
    pub(super) text: String,
    /// Also matches the rotated names.
    widened: String,
    /// The last component.
    name: Pattern,
}

impl Glob {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let explain = |error: glob::PatternError| format!("has an invalid pattern: {}", error.msg);
        Pattern::new(text).map_err(explain)?;
        let name = text.rsplit('/').next().unwrap_or_default();
        if matches!(name, "" | "." | ".." | "**") {
            return Err("must match files, not directories, as in logs/*.log".to_owned());
        }
        if text.contains('{') && text.contains(',') {
            return Err("does not expand {a,b}; list each pattern".to_owned());
        }
        let widened = if text.ends_with('*') { text.to_owned() } else { format!("{text}*") };
        Ok(Self { text: text.to_owned(), widened, name: Pattern::new(name).map_err(explain)? })
    }

    fn matches(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.name.matches_with(&name, OPTIONS)
    }
}

/// The paths to follow, and for each whether a pattern matches it. Compressed files are left out.
pub(super) fn list(globs: &[Glob]) -> Result<BTreeMap<PathBuf, bool>, Error> {
    let mut found = BTreeMap::new();
    for glob in globs {
        let paths = glob::glob_with(
            &glob.widened,
            MatchOptions { require_literal_leading_dot: false, ..OPTIONS },
        );
        for path in paths.map_err(|error| Error::Fatal(format!("{}: {error}", glob.text)))? {
            let path = match path {
                Ok(path) => path,
                Err(error) if error.error().kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => return Err(super::failure("list", error.path(), error.error())),
            };
            let is_match = glob.matches(&path);
            let is_wanted = is_match || base_of(&path).is_some_and(|base| glob.matches(&base));
            if is_wanted && !is_compressed(&path) {
                *found.entry(path).or_default() |= is_match;
            }
            if found.len() > limits::FILES_MAX {
                return Err(Error::Fatal(format!(
                    "more than {} files match; narrow `paths`, or split the pipeline",
                    limits::FILES_MAX
                )));
            }
        }
    }
    Ok(found)
}

pub(super) fn is_compressed(path: &Path) -> bool {
    path.extension().is_some_and(|found| COMPRESSED.iter().any(|known| found == *known))
}

/// `path` without its rotation suffix, if it has one: a number or date after `.`, `-` or `_`.
pub(super) fn base_of(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    let is_separator = |character| matches!(character, '.' | '-' | '_');
    let stem = name.trim_end_matches(|last: char| last.is_ascii_digit() || is_separator(last));
    let end = stem.len() + name[stem.len()..].find(is_separator)?;
    (end > 0 && name.ends_with(|last: char| last.is_ascii_digit()))
        .then(|| path.with_file_name(&name[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_suffixes_are_numbers_and_dates() {
        for (name, base) in [
            ("d/app.log.1", Some("d/app.log")),
            ("app.log-20260101", Some("app.log")),
            ("app.log.2026-01-01_12", Some("app.log")),
            ("node1.2", Some("node1")),
            ("app.log", None),
            ("app.log1", None),
            ("app.log.1.gz", None),
            ("app-1.log", None),
            (".1", None),
        ] {
            assert_eq!(base_of(Path::new(name)), base.map(PathBuf::from), "{name}");
        }
    }
}
