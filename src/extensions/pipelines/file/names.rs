//! Finds the files that match the patterns of a pipeline's file source, and their rotated
//! predecessors.
//!
//! `app.log.1` and `app.log-20260101` are predecessors of `app.log`. They are followed although
//! `*.log` does not match them: a file may be created and rotated between two scans of its
//! directory. The predecessors of a symbolic link lie beside its target.

use crate::error::Error;
use crate::limits::connect as limits;
use glob::{MatchOptions, Pattern};
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// As in a shell, `*` does not match a leading dot.
const MATCH_OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// The extensions of compressed files.
const COMPRESSED_EXTENSIONS: [&str; 6] = ["gz", "zst", "bz2", "xz", "lz4", "zip"];

/// The most symbolic links that are followed in a chain. The rest of a longer chain is left to the
/// operating system when the file is opened.
const LINKS_MAX: usize = 8;

/// One pattern of the source's `paths` setting.
#[derive(Debug, Clone)]
pub(super) struct Glob {
    pub(super) text: String,
    /// The pattern with a final `*`, so that it also matches rotated names.
    with_rotation_wildcard: String,
    /// The pattern's last component, which matches the file name.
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
        let with_rotation_wildcard =
            if text.ends_with('*') { text.to_owned() } else { format!("{text}*") };
        Ok(Self {
            text: text.to_owned(),
            with_rotation_wildcard,
            name: Pattern::new(name).map_err(explain)?,
        })
    }

    fn matches(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.name.matches_with(&name, MATCH_OPTIONS)
    }
}

/// A listed file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    /// The name that the file's records report, and by which rotation is recognised. The
    /// predecessors of a link are named after the link, and a gzip file has its name without `.gz`.
    pub(super) path: PathBuf,
    /// Where the file really is, if not at `path`: the target of a link, or the gzip file.
    pub(super) target: Option<PathBuf>,
    /// Whether a pattern matches `path`.
    pub(super) is_match: bool,
}

impl Entry {
    /// The path at which the file is opened.
    pub(super) fn location(&self) -> &Path {
        self.target.as_deref().unwrap_or(&self.path)
    }
}

/// The files that a listing of the patterns has found.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) files: Vec<Entry>,
    /// Files that gzip has compressed. Other compressed files are left out.
    pub(super) archives: Vec<Entry>,
    /// Directories that cannot be listed, with the causes.
    pub(super) unreadable: BTreeMap<PathBuf, String>,
}

impl Listing {
    /// Records that `path` cannot be listed, unless it simply does not exist.
    fn note_unreadable(&mut self, path: &Path, error: &io::Error) {
        if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) {
            self.unreadable.insert(path.to_owned(), error.to_string());
        }
    }

    /// Adds the files that were rotated beside the target of `link`.
    fn add_predecessors(&mut self, link: &Path, target: &Path, names: &[String]) {
        let target_name = target.file_name().unwrap_or_default().to_string_lossy();
        let later = &names[names.partition_point(|name| **name <= *target_name)..];
        for (name, rest) in
            later.iter().map_while(|name| Some((name, name.strip_prefix(&*target_name)?)))
        {
            let suffix = rest.strip_suffix(".gz").unwrap_or(rest);
            if is_rotation_suffix(suffix) {
                let mut path = link.as_os_str().to_owned();
                path.push(suffix);
                let target = Some(target.with_file_name(name));
                let entry = Entry { path: path.into(), target, is_match: false };
                if suffix == rest { self.files.push(entry) } else { self.archives.push(entry) }
            }
        }
    }
}

/// Lists the files to follow.
pub(super) fn list(globs: &[Glob]) -> Result<Listing, Error> {
    let mut listing = Listing::default();
    let mut matched: BTreeMap<PathBuf, bool> = BTreeMap::new();
    let too_many = || {
        let limit = limits::FILES_MAX;
        Error::Fatal(format!(
            "more than {limit} files match; narrow `paths`, or split the pipeline"
        ))
    };
    for glob in globs {
        let paths = glob::glob_with(
            &glob.with_rotation_wildcard,
            MatchOptions { require_literal_leading_dot: false, ..MATCH_OPTIONS },
        );
        for path in paths.map_err(|error| Error::Fatal(format!("{}: {error}", glob.text)))? {
            let path = match path {
                Ok(path) => path,
                Err(error) => {
                    listing.note_unreadable(error.path(), error.error());
                    continue;
                }
            };
            let is_archive = path.extension().is_some_and(|extension| extension == "gz");
            let plain = if is_archive { path.with_extension("") } else { path.clone() };
            let is_match = glob.matches(&plain);
            let is_wanted = is_match || possible_bases_of(&plain).any(|base| glob.matches(&base));
            if !is_wanted || is_compressed(&plain) {
                continue;
            }
            if is_archive {
                listing.archives.push(Entry { path: plain, target: Some(path), is_match });
            } else {
                *matched.entry(path).or_default() |= is_match;
            }
            if matched.len() > limits::FILES_MAX {
                return Err(too_many());
            }
        }
    }
    let mut directories: BTreeMap<PathBuf, Vec<String>> = BTreeMap::new();
    for (path, is_match) in matched {
        let target = follow_links(&path);
        if let Some(target) = target.as_deref().filter(|_| is_match) {
            let directory = super::directory_of(target);
            let names = directories.entry(directory.to_owned()).or_insert_with(|| {
                sorted_names(directory).unwrap_or_else(|error| {
                    listing.note_unreadable(directory, &error);
                    Vec::new()
                })
            });
            listing.add_predecessors(&path, target, names);
        }
        listing.files.push(Entry { path, target, is_match });
    }
    Ok(listing)
}

/// The end of a chain of symbolic links, which need not exist. `None` if `path` is not a link.
fn follow_links(path: &Path) -> Option<PathBuf> {
    let follow = |link: &Path| Some(link.parent()?.join(fs::read_link(link).ok()?));
    let mut target = follow(path)?;
    for _ in 0..LINKS_MAX {
        let Some(next) = follow(&target) else { break };
        target = next;
    }
    Some(target)
}

fn sorted_names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.flatten();
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_dyn();
    Ok(names)
}

pub(super) fn is_compressed(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| COMPRESSED_EXTENSIONS.iter().any(|known| extension == *known))
}

/// Whether rotation may have appended `suffix`: a number, date or time after `.`, `-` or `_`.
fn is_rotation_suffix(suffix: &str) -> bool {
    let is_number = |part: &str| {
        part.ends_with(|last: char| last.is_ascii_digit())
            && part.chars().all(|character| character.is_ascii_digit() || is_separator(character))
    };
    suffix.starts_with(is_separator)
        && suffix.strip_suffix('Z').unwrap_or(suffix).splitn(2, 'T').all(is_number)
}

/// Returns each path that rotation may have made `path` from, shortest first. For `db-1.2`, those
/// are `db` and `db-1`.
fn possible_bases_of(path: &Path) -> impl Iterator<Item = PathBuf> {
    let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
    let ends = name.match_indices(is_separator).map(|(end, _)| end);
    ends.filter(|end| *end > 0 && is_rotation_suffix(&name[*end..]))
        .map(|end| path.with_file_name(&name[..end]))
}

/// `path` without its longest rotation suffix, if it has one.
pub(super) fn base_of(path: &Path) -> Option<PathBuf> {
    possible_bases_of(path).next()
}

/// Whether the name of `path` is a rotated form of the name of `live`, the file that is still being
/// written.
pub(super) fn is_rotated_name(path: &Path, live: &Path) -> bool {
    possible_bases_of(path).any(|base| base.file_name() == live.file_name())
        || original_name(path).is_some_and(|name| live.file_name() == Some(name.as_os_str()))
}

/// Whether the earlier Purlin release at commit 1691147 would have read `path` as a rotated file,
/// which matters in the first scan after an upgrade. That release tried only the longest rotation
/// suffix, and only if it had no letters.
pub(super) fn was_followed_before_upgrade(globs: &[Glob], path: &Path) -> bool {
    base_of(path).is_some_and(|base| {
        let [name, kept] = [path, &base].map(|path| path.file_name().unwrap_or_default());
        let suffix = &name.as_encoded_bytes()[kept.len()..];
        !suffix.iter().any(u8::is_ascii_alphabetic) && globs.iter().any(|glob| glob.matches(&base))
    })
}

/// Returns the path before any rotation: `app.log` for both `app.log` and `app.log.1`.
pub(super) fn path_before_rotation(path: &Path) -> PathBuf {
    base_of(path).unwrap_or_else(|| path.to_owned())
}

/// The name of the file that `path` may be a copy of: `app.log` for `app.log.1` and `app-1.log`.
pub(super) fn original_name(path: &Path) -> Option<OsString> {
    if let Some(base) = base_of(path) {
        return Some(base.file_name()?.to_owned());
    }
    let mut name = base_of(Path::new(path.file_stem()?))?.into_os_string();
    name.push(".");
    name.push(path.extension()?);
    Some(name)
}

fn is_separator(character: char) -> bool {
    matches!(character, '.' | '-' | '_')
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
            ("app.log-2026-12-26T131301Z", Some("app.log")),
            ("app-T1", None),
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
