//! Finds the shell text in the manual's Markdown, so that a test can check the `purlin` commands in
//! it against the argument parser.

/// A line's number, from 1, and its text.
type Line<'a> = (usize, &'a str);

/// A piece of shell text, and the number of the line on which it starts.
pub(super) struct Snippet {
    pub(super) line: usize,
    pub(super) text: String,
    /// Whether the text is inline code (a "mention"), which may leave out required arguments.
    pub(super) is_mention: bool,
}

pub(super) fn snippets(page: &str) -> Vec<Snippet> {
    let lines: Vec<Line<'_>> = (1..).zip(page.lines().map(str::trim)).collect();
    let mut rest = lines.as_slice();
    let mut all_snippets = Vec::new();
    loop {
        let fence = rest.iter().position(|(_, text)| text.starts_with("```"));
        let (prose, fenced) = rest.split_at(fence.unwrap_or(rest.len()));
        all_snippets.extend(prose.split(|(_, text)| text.is_empty()).flat_map(mentions));
        let Some((&(_, opening), inside)) = fenced.split_first() else { return all_snippets };
        let language = opening.trim_start_matches('`');
        let (block, after) = split_at_line(inside, &opening[..opening.len() - language.len()]);
        all_snippets.extend(match language.split_whitespace().next() {
            _ if block.iter().any(|(_, text)| after_prompt(text).is_some()) => {
                single_commands(block, after_prompt)
            }
            None | Some("sh" | "bash" | "shell") => script(block),
            Some(_) => single_commands(block, embedded),
        });
        rest = after;
    }
}

/// The lines before and after the line `end`.
fn split_at_line<'a>(lines: &'a [Line<'a>], end: &str) -> (&'a [Line<'a>], &'a [Line<'a>]) {
    let index = lines.iter().position(|(_, text)| *text == end).unwrap_or(lines.len());
    (&lines[..index], lines.get(index + 1..).unwrap_or_default())
}

fn joined(lines: &[Line<'_>]) -> String {
    lines.iter().map(|(_, text)| *text).collect::<Vec<_>>().join("\n")
}

/// The inline code spans of a paragraph.
fn mentions(paragraph: &[Line<'_>]) -> Vec<Snippet> {
    let Some(&(first, _)) = paragraph.first() else { return Vec::new() };
    let whole = joined(paragraph);
    let mut rest = whole.as_str();
    let mut snippets = Vec::new();
    while let Some(start) = rest.find('`') {
        let inside = rest[start..].trim_start_matches('`');
        let ticks = &rest[start..rest.len() - inside.len()];
        let (code, after) = inside.split_once(ticks).unwrap_or(("", inside));
        snippets.push(Snippet {
            line: first + whole[..whole.len() - inside.len()].matches('\n').count(),
            // A table's cell escapes its pipes.
            text: code.replace('\n', " ").replace("\\|", "|"),
            is_mention: true,
        });
        rest = after;
    }
    snippets
}

/// Splits a shell code block into snippets. Here-documents are read apart from their script,
/// because their quotes need not be balanced.
fn script(lines: &[Line<'_>]) -> Vec<Snippet> {
    let Some(&(line, _)) = lines.first() else { return Vec::new() };
    let opening = (1..).zip(lines).find_map(|(count, (_, text))| Some((count, end_marker(text)?)));
    let (count, marker) = opening.unwrap_or((lines.len(), ""));
    let (commands, rest) = lines.split_at(count);
    let (document, after) = split_at_line(rest, marker);
    let mut snippets = vec![Snippet { line, text: joined(commands), is_mention: false }];
    snippets.extend(single_commands(document, embedded));
    snippets.extend(script(after));
    snippets
}

/// The word that ends the here-document that this line opens, if it opens one.
fn end_marker(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("<<")?;
    let marker = rest.split_whitespace().next()?.trim_matches(['-', '\'', '"']);
    (!marker.starts_with('<')).then_some(marker)
}

/// The command after a prompt such as `$` or `node1$`.
fn after_prompt(text: &str) -> Option<&str> {
    let (prompt, command) = text.split_once(' ')?;
    prompt.ends_with('$').then_some(command)
}

/// A command in a block that is not a script, such as a systemd unit.
fn embedded(text: &str) -> Option<&str> {
    let is_command = ["purlin ", "sudo ", "ssh "].into_iter().any(|start| text.starts_with(start));
    if is_command { Some(text) } else { text.strip_prefix("ExecStart=") }
}

/// The lines that `command` selects, each with its continuation lines.
fn single_commands(lines: &[Line<'_>], command: fn(&str) -> Option<&str>) -> Vec<Snippet> {
    let mut snippets = Vec::new();
    let mut rest = lines.iter().copied().peekable();
    while let Some((line, first)) = rest.next() {
        let Some(mut text) = command(first).map(str::to_owned) else { continue };
        while let Some((_, more)) = rest.next_if(|(_, next)| continues(&text, next)) {
            text.push('\n');
            text.push(' ');
            text.push_str(more.strip_prefix("> ").unwrap_or(more));
        }
        snippets.push(Snippet { line, text, is_mention: false });
    }
    snippets
}

/// Whether the line `next` is a continuation of `command`.
fn continues(command: &str, next: &str) -> bool {
    next.starts_with("> ") || command.ends_with(['\\', '|']) || command.ends_with("&&")
}
