//! Every storage fault on one node of three: file kind x harm x moment x leader or follower.
//!
//! Each case must end, without an operator, with every acknowledged record on three identical
//! replicas. `PURLIN_SWEEP_CASE=N` runs one case and prints its trace.

use crate::simulation::plan::Mode;
use crate::simulation::run;
use crate::simulation::storage::{FileFault, Harm, Moment, Target};
use crate::{number, seed, wrong};
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

const LEADER: i32 = 1;
const FOLLOWER: i32 = 3;

fn sweep(node: i32) {
    let (mut failures, mut hit) = (Vec::new(), Vec::new());
    let only = number("PURLIN_SWEEP_CASE");
    for (case, file_fault) in (0..).zip(FileFault::all(node)) {
        let (seed, mode) =
            (seed::get(1).wrapping_mul(1_000).wrapping_add(case), Mode::One(file_fault));
        match only {
            Some(only) if only != case => continue,
            Some(_) => print!("{}", run(seed, mode, &BTreeSet::new(), true).trace),
            None => {}
        }
        let (what, outcome) = wrong(seed, mode, &BTreeSet::new());
        failures
            .extend(what.map(|what| format!("PURLIN_SWEEP_CASE={case} {file_fault:?}: {what}")));
        hit.extend(outcome.filter(|outcome| outcome.corrupted_files > 0).map(|_| file_fault));
    }
    assert!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
    for FileFault { target, harm, .. } in FileFault::all(node) {
        let found = hit.iter().any(|one| (one.target, one.harm) == (target, harm));
        assert!(found || only.is_some(), "{harm:?} never found a file of {target:?}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn no_storage_fault_of_the_leader_loses_a_record() {
    sweep(LEADER);
}

#[test]
#[ignore = "tests/tier long"]
fn no_storage_fault_of_a_follower_loses_a_record() {
    sweep(FOLLOWER);
}

/// Some seed must fail with the bug, and pass without it.
fn detects(bug: Mutant, target: Target, harm: Harm) {
    let mode = Mode::One(FileFault { node: FOLLOWER, target, harm, moment: Moment::KillAll });
    let failure = |seed| wrong(seed, mode, &BTreeSet::new()).0;
    let seed = (0..400).find(|seed| bug.with(|| failure(*seed)).is_some());
    assert_eq!(failure(seed.unwrap_or_else(|| panic!("{bug:?} survives {mode:?}"))), None);
}

#[test]
fn trusting_a_restarted_isr_member_is_detected() {
    detects(Mutant::RestartedIsrTrusted, Target::Everything, Harm::OlderVersion);
}

#[test]
fn trusting_unchecked_files_is_detected() {
    detects(Mutant::CheckpointsTrusted, Target::Files("partition.metadata"), Harm::ZeroedBlock);
}

#[test]
fn bugs_of_both_flush_routes_are_detected() {
    for bug in [Mutant::WalNotSynced, Mutant::WalReleasedEarly, Mutant::StreamNotSynced] {
        let failure = |seed| wrong(seed, Mode::PowerLoss, &BTreeSet::new()).0;
        let seed = (0..400).find(|seed| bug.with(|| failure(*seed)).is_some());
        assert_eq!(failure(seed.unwrap_or_else(|| panic!("{bug:?} survives"))), None);
    }
}
