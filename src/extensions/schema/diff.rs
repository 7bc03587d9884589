//! Indents schemas for display, and compares them line by line.

use super::document;
use super::source::{Format, Source};
use serde::Serialize;
use similar::{Algorithm, ChangeTag};
use std::fmt::Write;

/// The most lines that a diff aligns, counted in both schemas from the first change to the last. A
/// larger region is shown as replaced.
pub(crate) const DIFF_LINES_MAX: usize = 20_000;

/// Which of two schemas has a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// Both schemas have the line.
    Same,
    /// Only the old schema has the line.
    Removed,
    /// Only the new schema has the line.
    Added,
}

/// A line of a diff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DiffLine {
    /// Which schema has it.
    pub change: Change,
    /// The line, without its line break.
    pub(crate) text: String,
}

/// The schema with indentation. Protobuf, and text that does not parse, stay as they are.
pub fn pretty(format: Format, text: &str) -> String {
    let parsed = (format != Format::Protobuf).then(|| document::parse(text).ok()).flatten();
    parsed.map_or_else(|| text.trim_end().to_owned(), |root| root.indented())
}

/// Every line of both schemas, indented and followed by their references.
pub fn diff(old: &Source, new: &Source) -> Vec<DiffLine> {
    let old = lines(old);
    let new = lines(new);
    let prefix = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let a = &old[prefix..];
    let b = &new[prefix..];
    let suffix = a.iter().rev().zip(b.iter().rev()).take_while(|(a, b)| a == b).count();
    let a = &a[..a.len() - suffix];
    let b = &b[..b.len() - suffix];
    let changes = [vec![Change::Same; prefix], edits(a, b), vec![Change::Same; suffix]].concat();
    let mut old = old.into_iter();
    let mut new = new.into_iter();
    let line = |change| {
        let text = match change {
            Change::Same => old.next().and(new.next()),
            Change::Removed => old.next(),
            Change::Added => new.next(),
        };
        Some(DiffLine { change, text: text? })
    };
    changes.into_iter().filter_map(line).collect()
}

/// The lines that are compared: the indented schema, and then one line for each of its references.
fn lines(source: &Source) -> Vec<String> {
    let references = source.references.iter().map(|reference| {
        let name = reference.name.escape_debug();
        let subject = reference.subject.escape_debug();
        format!("// reference {name}: subject {subject}, version {}", reference.version)
    });
    pretty(source.format, &source.text).lines().map(str::to_owned).chain(references).collect()
}

/// The edits that turn `old` into `new`, one for each line.
fn edits(old: &[String], new: &[String]) -> Vec<Change> {
    // A region that is too large is shown as wholly replaced. The limit is on size, because a
    // deadline would make the result depend on the machine's load.
    if old.len() + new.len() > DIFF_LINES_MAX {
        return [vec![Change::Removed; old.len()], vec![Change::Added; new.len()]].concat();
    }
    let steps = similar::capture_diff_slices(Algorithm::Myers, old, new);
    let lines = steps.iter().flat_map(|step| step.iter_changes(old, new));
    lines
        .map(|line| match line.tag() {
            ChangeTag::Equal => Change::Same,
            ChangeTag::Delete => Change::Removed,
            ChangeTag::Insert => Change::Added,
        })
        .collect()
}

/// The changed lines as unified hunks, with `context` lines around them.
pub fn unified(lines: &[DiffLine], context: usize) -> String {
    let mut hunks: Vec<std::ops::Range<usize>> = Vec::new();
    for (index, _) in lines.iter().enumerate().filter(|(_, line)| line.change != Change::Same) {
        let start = index.saturating_sub(context);
        let end = (index + 1).saturating_add(context).min(lines.len());
        match hunks.last_mut() {
            Some(last) if start <= last.end => last.end = end,
            _ => hunks.push(start..end),
        }
    }
    let mut out = String::new();
    let mut old_line = 0;
    let mut new_line = 0;
    let mut done = 0;
    for hunk in hunks {
        let skipped = hunk.start - done;
        done = hunk.end;
        let hunk = &lines[hunk];
        let range = |line: &mut usize, absent| {
            let count = hunk.iter().filter(|line| line.change != absent).count();
            let first = *line + skipped + usize::from(count > 0);
            *line += skipped + count;
            format!("{first},{count}")
        };
        let old = range(&mut old_line, Change::Added);
        let new = range(&mut new_line, Change::Removed);
        _ = writeln!(out, "@@ -{old} +{new} @@");
        for line in hunk {
            let sign = match line.change {
                Change::Same => ' ',
                Change::Removed => '-',
                Change::Added => '+',
            };
            _ = writeln!(out, "{sign}{}", line.text);
        }
    }
    out
}
