//! Checks the alerts and the tests against the table of health findings.

use crate::scan::sources;
use crate::{read, root};
use purlin_admin_api::findings::{ALL, Code};
use std::collections::BTreeSet;

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|it| !it.is_empty())
}

fn codes() -> BTreeSet<&'static str> {
    ALL.iter().map(|it| it.name).collect()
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
        let counts = !source.name.starts_with("src/tools/torture");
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
    crate::files_below(&root().join("tests/interop/http"), &mut scripts);
    for text in scripts.iter().filter_map(|path| std::fs::read_to_string(path).ok()) {
        missing.retain(|code| !text.contains(&format!("\"{code}\" in ")));
    }
    assert!(missing.is_empty(), "assert these in a test: {missing:?}");
}
