//! A model of the voters' rules (decision 021): an abstract Raft behind the production functions.
//!
//! docs/contributing/SIMULATION.md describes it. `election` and `replication` take the place of openraft
//! and of the shells that call the rules; `checker` and `progress` have the properties. `votes` adds
//! the controller, which chooses the voters.

mod action;
mod checker;
mod disk;
mod election;
mod progress;
mod replication;
mod search;
mod votes;
mod world;

use crate::raft::vote_check::ColdStartQuorum;
use action::Action;
use checker::{Rare, Violation};
use disk::Set;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::MetadataVersion;
use search::{Trace, Walks};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use world::Shape;

fn shapes() -> Vec<Shape> {
    let three = Shape {
        name: "three",
        nodes: Set::first(3),
        voters: Set::first(3),
        successors: Set::first(3),
        version: MetadataVersion::LATEST,
        required_quorum: ColdStartQuorum::default(),
    };
    let four = Set::first(4);
    let five = Set::first(5);
    vec![
        three,
        Shape { name: "replacing", nodes: four, successors: four.minus(Set::of(1)), ..three },
        Shape { name: "five", nodes: five, voters: five, successors: five, ..three },
        Shape { name: "growing", voters: Set::of(1), ..three },
        Shape { name: "all", required_quorum: ColdStartQuorum::All, ..three },
        Shape { name: "previous", version: MetadataVersion::PREVIOUS, ..three },
    ]
}

/// A line of `traces.txt`: a planted bug or a rare state, and the steps that show it.
struct Recorded {
    name: String,
    shape: Shape,
    steps: Vec<Action>,
}

fn recorded() -> Vec<Recorded> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/raft/tests/model/traces.txt");
    let text = std::fs::read_to_string(path).expect("the traces");
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?.to_owned();
        let shape = words.next()?;
        let shape = shapes().into_iter().find(|known| known.name == shape)?;
        Some(Recorded { name, shape, steps: words.map(Action::parse).collect::<Option<_>>()? })
    };
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| parse(line).unwrap_or_else(|| panic!("cannot parse {line}"))).collect()
}

fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn assert_none(violations: BTreeMap<Violation, Trace>) {
    let is_empty = violations.is_empty();
    for (violation, trace) in violations {
        let trace = trace.minimised(|world| world.checker.violation == Some(violation));
        println!("{}{violation:?} by: {}", trace.story(), trace.line());
    }
    assert!(is_empty, "an invariant is broken; the traces are above");
}

#[test]
fn recorded_traces_break_a_property_only_with_their_bug() {
    for Recorded { name, shape, steps } in recorded() {
        let trace = Trace::replay(shape, &steps);
        assert_eq!(trace.world.checker.violation, None, "{name}:\n{}", trace.story());
        if let Some(bug) = Mutant::by_name(&name) {
            let trace = bug.with(|| Trace::replay(shape, &steps));
            assert!(trace.world.checker.violation.is_some(), "the model misses {name}");
        }
    }
}

#[test]
fn every_rare_state_is_reached() {
    let recorded = recorded();
    for rare in Rare::ALL {
        let line = recorded.iter().find(|line| line.name == format!("{rare:?}"));
        let line = line.unwrap_or_else(|| panic!("traces.txt lacks {rare:?}"));
        assert!(Trace::replay(line.shape, &line.steps).world.checker.has_seen(*rare), "{rare:?}");
    }
}

/// `PURLIN_VOTERS_SECONDS` searches for that long. `PURLIN_VOTERS_SHAPES` lists the shapes to search, and
/// `PURLIN_VOTERS_RARE` prints a trace to each rare state.
#[test]
fn the_voters_keep_their_invariants() {
    const SHORT_WALKS: u32 = 300;
    let seed = purlin_base::testing::seed::get(1);
    let seconds: Option<u64> =
        setting("PURLIN_VOTERS_SECONDS").map(|text| text.parse().expect("seconds"));
    let mut shapes = shapes();
    if let Some(names) = setting("PURLIN_VOTERS_SHAPES") {
        shapes.retain(|shape| names.split(',').any(|name| name == shape.name));
    }
    let share = seconds.map(|seconds| Duration::from_secs(seconds) / shapes.len() as u32);
    let depth: u32 = if seconds > Some(300) { 2 } else { 1 };
    let is_hunt = Mutant::ALL.iter().any(|bug| bug.is_active());
    let mut violations = BTreeMap::new();
    println!("PURLIN_TEST_SEED={seed}");
    for shape in shapes {
        let began = Instant::now();
        let mut walks = Walks::new(shape, seed);
        // A search for a planted bug gets no help from the traces of planted bugs.
        let helps = |line: &&Recorded| {
            line.shape == shape && !(is_hunt && Mutant::by_name(&line.name).is_some())
        };
        for line in recorded().iter().filter(helps) {
            for count in 1..=line.steps.len() {
                walks.note(&Trace::replay(shape, &line.steps[..count]));
            }
        }
        let mut count: u32 = 0;
        let mut states = 0;
        while share.map_or(count < SHORT_WALKS, |share| began.elapsed() < share) {
            if count.is_multiple_of(2_000 * depth.pow(4)) && !is_hunt {
                let start = if count == 0 { Trace::replay(shape, &[]) } else { walks.pick() };
                let (searched, broken) = search::breadth_first(&start, depth as usize);
                states += searched;
                broken.iter().for_each(|trace| walks.note(trace));
            }
            walks.walk();
            count += 1;
            if is_hunt && !walks.violations.is_empty() {
                return assert_none(walks.violations);
            }
        }
        let Walks { steps, rare, .. } = &walks;
        println!(
            "{}: {count} walks, {steps} steps, {states} states breadth first, {} rare states",
            shape.name,
            rare.len()
        );
        for (position, trace) in rare.iter().filter(|_| setting("PURLIN_VOTERS_RARE").is_some()) {
            let rare = Rare::ALL[*position];
            println!(
                "{rare:?} {}",
                trace.clone().minimised(|world| world.checker.has_seen(rare)).line()
            );
        }
        violations.extend(walks.violations);
    }
    assert_none(violations);
}
