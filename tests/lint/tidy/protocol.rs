//! Checks the rules of the protocol page against the code and the planted bugs.

use crate::{files_below, report, root};
use std::collections::BTreeSet;

const PAGE: &str = "docs/contributing/PROTOCOL.md";

/// Every planted bug below these paths removes a rule of the protocol.
const RULES_IN: [&str; 9] = [
    "src/core/replication/replica",
    "src/core/metadata/state/election.rs",
    "src/core/metadata/state/isr.rs",
    "src/core/metadata/state/recovery",
    "src/core/metadata/state/handover",
    "src/core/metadata/ownership",
    "src/core/metadata/raft/rules.rs",
    "src/core/metadata/raft/vote_check.rs",
    "src/core/metadata/raft/divergence.rs",
];

struct Rule {
    line: usize,
    number: usize,
    /// Each name with its file, relative to the page.
    functions: Vec<(String, String)>,
    /// Planted bugs, or tests.
    checks: Vec<String>,
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_default()
}

fn rule(line: usize, text: &str) -> Option<Rule> {
    let [_, number, _, functions, checks, _] = Vec::from_iter(text.split('|'))[..] else {
        return None;
    };
    let link = |link: &str| {
        let (name, rest) = link.split_once("`](")?;
        Some((name.to_owned(), rest.split_once(')')?.0.to_owned()))
    };
    Some(Rule {
        line,
        number: number.trim().parse().ok()?,
        functions: functions.split("[`").filter_map(link).collect(),
        checks: checks.split('`').skip(1).step_by(2).map(str::to_owned).collect(),
    })
}

fn rules() -> Vec<Rule> {
    (1..).zip(read(PAGE).lines()).filter_map(|(line, text)| rule(line, text)).collect()
}

#[test]
fn every_rule_has_its_function_and_a_check() {
    let catchers = read("tests/simulation/mutants/catchers.txt");
    let caught = BTreeSet::from_iter(catchers.lines().filter_map(|row| row.split(' ').next()));
    let mut files = Vec::new();
    for folder in
        ["src/core/metadata", "src/core/replication", "tests/cluster", "tests/simulation/property"]
    {
        files_below(&root().join(folder), &mut files);
    }
    files.retain(|file| !file.starts_with(root().join("tests/cluster/wire")));
    let tests =
        String::from_iter(files.iter().filter_map(|file| std::fs::read_to_string(file).ok()));
    let exists = |check: &str| caught.contains(check) || tests.contains(&format!("fn {check}("));
    let mut complaints = Vec::new();
    for (expected, Rule { line, number, functions, checks }) in (1..).zip(rules()) {
        let mut complain = |what: String| complaints.push(format!("{PAGE}:{line}: {what}"));
        if number != expected {
            complain(format!("this is rule {expected}"));
        }
        if functions.is_empty() || checks.is_empty() {
            complain("the function or the check is missing".to_owned());
        }
        for (name, file) in functions {
            let source = read(&format!("docs/contributing/{file}"));
            if !["(", "<"].iter().any(|next| source.contains(&format!("fn {name}{next}"))) {
                complain(format!("{file} has no function {name}"));
            }
        }
        for check in checks.iter().filter(|check| !exists(check)) {
            complain(format!("{check} is neither a planted bug that is caught, nor a test"));
        }
    }
    report(&complaints, "A rule links to its function, and names its check.");
}

#[test]
fn every_planted_bug_of_the_protocol_has_a_rule() {
    let named = BTreeSet::from_iter(rules().into_iter().flat_map(|rule| rule.checks));
    let mut files = Vec::from(RULES_IN.map(|path| root().join(path)));
    RULES_IN.iter().for_each(|path| files_below(&root().join(path), &mut files));
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| !file.is_dir()) {
        let source = std::fs::read_to_string(file).expect("a file with rules");
        for (line, text) in (1..).zip(source.lines()) {
            let guards = text.match_indices(".is_active()").map(|(at, _)| &text[..at]);
            let bugs = guards.filter_map(|guard| Some(guard.rsplit_once("::")?.1));
            for bug in bugs.filter(|bug| !named.contains(*bug)) {
                complaints.push(format!("{}:{line}: no rule names {bug}", file.display()));
            }
        }
    }
    report(&complaints, "The protocol page has every rule.");
}
