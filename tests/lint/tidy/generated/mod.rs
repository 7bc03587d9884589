//! Generates the reference's lists of findings, metrics and limits from the code, and fails if a page
//! is stale. The text around the generated parts is written by hand.

mod findings;
mod limits;
mod metrics;

use crate::{read, root};

const REGENERATE: &str = "PURLIN_TEST_REGENERATE=1 cargo test --test tidy generated";

/// Checks that `generate` leaves the page as it is.
fn keep_current(path: &str, generate: impl FnOnce(&str) -> String) {
    let found = read(path);
    let expected = generate(&found);
    if std::env::var_os("PURLIN_TEST_REGENERATE").is_some() {
        return std::fs::write(root().join(path), expected).expect("a writable page");
    }
    let difference = expected.lines().zip(found.lines()).find(|(ours, theirs)| ours != theirs);
    assert!(
        found == expected,
        "{path} is stale; regenerate it with\n  {REGENERATE}\nfirst difference: {difference:?}"
    );
}

const START: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

/// The words after each opening marker, which say what the region lists.
fn regions(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| line.strip_prefix(START)?.strip_suffix(" -->"))
}

/// Replaces the text of each region with what `table` returns for its words.
fn fill(page: &str, mut table: impl FnMut(&str) -> String) -> String {
    let mut parts = page.split(START);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for (words, part) in regions(page).zip(parts) {
        assert!(!filled.ends_with("|\n"), "a row of a table is left above the region `{words}`");
        let (_, after) = part.split_once(END).unwrap_or_else(|| panic!("`{words}` has no {END}"));
        filled += &format!("{START}{words} -->\n\n{}\n{END}{after}", table(words));
    }
    filled
}

#[test]
fn only_the_regions_of_a_page_are_replaced() {
    let page = |table| format!("before\n{START}a b -->\n\n{table}\n\n{END}\nafter\n");
    assert_eq!(fill(&page("stale"), |words| format!("[{words}]\n")), page("[a b]"));
}

#[test]
#[should_panic = "a row of a table is left above"]
fn a_header_outside_its_region_is_seen() {
    fill(&format!("| Name | Meaning |\n{START}a -->\n\n{END}\n"), |_| String::new());
}
