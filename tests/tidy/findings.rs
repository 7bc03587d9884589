//! Checks the manual, the alerts and the tests against the table of health findings.

use crate::root;
use crate::scan::sources;
use purlin_messages::types::findings::{ALL, Code};
use std::collections::BTreeSet;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect(path)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|it| !it.is_empty())
}

fn codes() -> BTreeSet<&'static str> {
    ALL.iter().map(|it| it.name).collect()
}

#[test]
fn the_manual_lists_exactly_the_findings() {
    let page = read("docs/reference/FINDINGS.md");
    let rows: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("| `")).collect();
    for row in &rows {
        let cure = row.split('|').nth(2).unwrap_or_default();
        assert!(!cure.trim().is_empty(), "say what to do about `{row}");
    }
    let cells = rows.iter().filter_map(|row| row.split('|').next());
    assert_eq!(cells.flat_map(words).collect::<BTreeSet<_>>(), codes());
}

#[test]
fn alerts_name_only_findings_that_exist() {
    let rules = read("deploy/monitoring/alerts.yaml");
    let selectors = rules.split("purlin_health_finding{code").skip(1);
    let patterns = selectors.filter_map(|it| it.split('"').nth(1)).flat_map(|it| it.split('|'));
    let (known, unknown): (Vec<_>, Vec<_>) = patterns.partition(|it| match it.strip_suffix(".*") {
        Some(start) => ALL.iter().any(|code| code.name.starts_with(start)),
        None => Code::named(it).is_some(),
    });
    assert!(!known.is_empty() && unknown.is_empty(), "{unknown:?}");
}

#[test]
fn a_test_names_each_finding() {
    let mut missing = codes();
    for source in ["src", "tests"].iter().flat_map(|it| sources(&root().join(it), &root())) {
        // Torture's own tests only check which codes count as alarms.
        let counts = !source.name.starts_with("src/torture");
        for (index, line) in source.text.lines().enumerate().filter(|_| counts) {
            if source.name.starts_with("tests/") || source.is_test_line(index + 1) {
                let line = line.split("// ").next().unwrap_or_default();
                // A code of one word could be there by chance.
                let is_code =
                    |word: &&str| word.contains('_') || line.contains(&format!("\"{word}\""));
                words(line).filter(is_code).for_each(|word| _ = missing.remove(word));
            }
        }
    }
    let mut scripts = Vec::new();
    crate::files_below(&root().join("tests/http"), &mut scripts);
    for text in scripts.iter().filter_map(|path| std::fs::read_to_string(path).ok()) {
        missing.retain(|code| !text.contains(&format!("\"{code}\" in ")));
    }
    assert!(missing.is_empty(), "assert these in a test: {missing:?}");
}
