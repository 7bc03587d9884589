//! Keeps old releases and the numbers of metadata versions out of the users' pages.

use crate::{files_below, is_markdown, report, root};

/// The files and folders in `docs` that may name them.
const EXEMPT: &[&str] = &["CHANGELOG.md", "operating/UPGRADING.md", "contributing", "decisions"];

/// After these words the current release dates a behaviour, unlike in an example's output.
const DATING: &[&str] = &["before", "since", "until", "from", "release"];

/// The words that may stand between "metadata version" and its number.
const FILLERS: &[&str] = &["is", "of", "below", "above", "at", "least"];

fn release(word: &str) -> Option<[u32; 3]> {
    let parts = word.trim_start_matches('v').split('.').map(|part| part.parse().ok());
    parts.collect::<Option<Vec<u32>>>()?.try_into().ok()
}

/// Whether `word` names a release or a metadata version, given the words before it.
fn is_dated(before: &[String], word: &str, current: [u32; 3]) -> bool {
    let mut earlier = before.iter().rev().map(String::as_str).peekable();
    if let Some(named) = release(word) {
        let dates = earlier.peek().is_some_and(|last| DATING.contains(last));
        return ([0, 1, 0]..current).contains(&named) || (named == current && dates);
    }
    let mut subject = earlier.skip_while(|other| FILLERS.contains(other));
    word.parse::<u16>().is_ok()
        && matches!(subject.next(), Some("version" | "versions"))
        && subject.next() == Some("metadata")
}

/// The numbers of releases and metadata versions in a page, with their lines.
fn dated_words(text: &str, current: [u32; 3]) -> Vec<(usize, String)> {
    let mut before = Vec::new();
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let words = line.split(|letter: char| !letter.is_alphanumeric() && letter != '.');
        for word in words.map(|word| word.trim_matches('.')).filter(|word| !word.is_empty()) {
            if is_dated(&before, word, current) {
                found.push((number, word.to_owned()));
            }
            before.push(word.to_lowercase());
        }
    }
    found
}

#[test]
fn no_page_for_users_names_an_old_release_or_a_metadata_version() {
    let current = env!("CARGO_PKG_VERSION").split('-').next().and_then(release).expect("a release");
    let docs = root().join("docs");
    let mut files = vec![root().join("README.md")];
    files_below(&docs, &mut files);
    files.retain(|file| is_markdown(file));
    files.retain(|file| EXEMPT.iter().all(|exempt| !file.starts_with(docs.join(exempt))));
    let mut complaints = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("a readable page");
        let shown = file.strip_prefix(root()).expect("below the root").display();
        for (line, word) in dated_words(&text, current) {
            complaints.push(format!("{shown}:{line}: `{word}`"));
        }
    }
    report(&complaints, "Move what is not today's product to Upgrading or the changelog.");
}

#[test]
fn releases_and_metadata_versions_are_told_from_other_numbers() {
    let count = |text: &str| dated_words(text, [0, 2, 0]).len();
    for text in [
        "Pods of 0.1.4 do not wait.",
        "It was written by v0.1.3.",
        "Releases before 0.2.0 did not store it.",
        "It needs metadata\nversion 12.",
        "Metadata version 11 is enough.",
        "if the metadata version is below 12",
    ] {
        assert_eq!(count(text), 1, "{text}");
    }
    for text in [
        "docker push purlin:0.2.0",
        "--seed 10.0.1.1:9192, or 0.0.0.0",
        "Burrow 1.2.1 sends ListOffsets in version 0.",
        "Finalise the metadata version, and wait 5 s.",
    ] {
        assert_eq!(count(text), 0, "{text}");
    }
}
