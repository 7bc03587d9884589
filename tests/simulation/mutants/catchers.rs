//! The table of what catches each planted bug, and the check that it is complete.

use crate::simulation::state::swarm::Features;
use purlin_base::types::mutant::Mutant;
use std::path::Path;

pub fn named(name: &str) -> Mutant {
    Mutant::by_name(name).unwrap_or_else(|| panic!("{name} is no bug"))
}

/// The kinds of row that `catchers.txt` describes. A number is the seed to try first.
#[derive(Debug, Clone, Copy)]
pub enum Catcher {
    Search(Mutant, Option<u64>),
    Model(&'static str, Option<u64>),
    State(Features, Option<u64>),
    Fails(&'static str),
    Shows(&'static str),
}

pub fn table() -> Vec<(Mutant, Catcher)> {
    let lines = include_str!("catchers.txt").lines();
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let mut words: Vec<&str> = line.split_whitespace().collect();
        let seed = words.last().and_then(|word| word.parse().ok());
        words.pop_if(|_| seed.is_some());
        let bug = named(words[0]);
        let catcher = match &words[1..] {
            ["search"] => Catcher::Search(bug, seed),
            ["model", case] => Catcher::Model(case, seed),
            ["state", features] => Catcher::State(Features::parse(features), seed),
            ["fails", _, test] => Catcher::Fails(test),
            ["shows", _, test] => Catcher::Shows(test),
            _ => panic!("catchers.txt has a malformed row: {line}"),
        };
        (bug, catcher)
    });
    rows.collect()
}

fn sources(dir: &Path, all: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).expect("a source directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            sources(&path, all);
        } else if path.extension().is_some_and(|end| end == "rs") {
            all.push(std::fs::read_to_string(&path).expect("a source file"));
        }
    }
}

#[test]
fn every_planted_bug_has_a_catcher() {
    let (table, root, mut texts) = (table(), Path::new(env!("CARGO_MANIFEST_DIR")), Vec::new());
    let uncaught =
        Mutant::ALL.iter().copied().filter(|bug| table.iter().all(|(listed, _)| listed != bug));
    let uncaught: Vec<_> = uncaught.map(Mutant::name).collect();
    assert!(
        uncaught.is_empty(),
        "add a row to tests/simulation/mutants/catchers.txt for {uncaught:?}"
    );
    ["src", "tests"].iter().for_each(|dir| sources(&root.join(dir), &mut texts));
    for (bug, catcher) in table {
        let (test, must_name) = match catcher {
            Catcher::Fails(test) => (test, ""),
            Catcher::Shows(test) => (test, bug.name()),
            Catcher::Search(..) | Catcher::Model(..) | Catcher::State(..) => continue,
        };
        let declaration = format!("fn {test}(");
        let exists =
            texts.iter().any(|text| text.contains(&declaration) && text.contains(must_name));
        assert!(exists, "no test {test} catches {}", bug.name());
    }
}
