//! Runs the state machines of share-group delivery and of the *store* (the share coordinator)
//! through crashes, planned leader moves, and calls that are lost, late or repeated. Deposed
//! leaders keep running until the store fences them.
//!
//! `PURLIN_TEST_SEED` sets the first seed, and `PURLIN_SIMULATION_SECONDS` keeps trying further
//! seeds for that long.
//!
//! A *letter* is a dead letter, and a *redrive* sends dead letters back to be delivered again. A
//! `Safeguard` is a defence that a test omits to show that it is needed. `RARE` names the unusual
//! situations that the seeds together must reach.

mod checker;
mod redrive;
mod world;

use purlin_base::env::rng::Seeded;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use redrive::Redrives;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use world::{RARE, Safeguard, World};

/// The number of seeds that a test tries by default.
const SEEDS: u64 = 300;

#[test]
fn every_record_is_finished_once_whatever_goes_wrong() {
    let seconds = std::env::var("PURLIN_SIMULATION_SECONDS").ok();
    let soak = seconds.map(|text| Duration::from_secs(text.parse().expect("whole seconds")));
    let began = Instant::now();
    let first = purlin_base::testing::seed::get(1);
    let mut reached: BTreeMap<&str, u64> = RARE.iter().map(|name| (*name, 0)).collect();
    let mut runs = 0;
    while runs < SEEDS || soak.is_some_and(|soak| began.elapsed() < soak) {
        let seed = first + runs;
        let mut world = World::new(seed);
        if let Err(violation) = world.run() {
            panic!(
                "{violation}\nagain: PURLIN_TEST_SEED={seed} cargo test --lib delivery::simulation"
            );
        }
        for (name, count) in world.reached {
            *reached.get_mut(name).expect("listed in RARE") += count;
        }
        runs += 1;
    }
    println!("{runs} seeds from {first} in {:.1?}: {reached:#?}", began.elapsed());
    assert!(reached.values().all(|count| *count > 0), "a blind spot: {reached:?}");
}

#[test]
fn every_planted_share_bug_is_found() {
    let bugs = [
        (Mutant::ShareAcceptNotStored, "after its accept was confirmed"),
        (Mutant::ShareLockIgnored, "two owners"),
        (Mutant::ShareReleaseArchives, "neither accepted nor dead-lettered"),
        (Mutant::ShareKeyOrderIgnored, "of its key"),
        (Mutant::ShareRecoverySkipsHoles, "neither accepted nor dead-lettered"),
        (Mutant::DeadLetterSkipped, "neither accepted nor dead-lettered"),
        (Mutant::DeadLetterRepeated, "two dead letters"),
    ];
    for (bug, symptom) in bugs {
        let shows = |seed: &u64| {
            bug.with(|| World::new(*seed).run()).is_err_and(|violation| violation.contains(symptom))
        };
        let seed = (1..=SEEDS).find(shows);
        println!("{}: seed {seed:?}", bug.name());
        assert!(seed.is_some(), "no seed shows {}", bug.name());
    }
}

#[test]
fn a_letter_repeats_without_any_one_of_its_defences() {
    for safeguard in [Safeguard::Hold, Safeguard::Fence, Safeguard::Seal] {
        let repeats = |seed: &u64| {
            let mut world = World::new(*seed);
            world.omitted = Some(safeguard);
            world.run().is_err_and(|violation| violation.contains("two dead letters"))
        };
        let seed = (1..=10 * SEEDS).find(repeats);
        println!("without {safeguard:?}: seed {seed:?}");
        assert!(seed.is_some(), "no seed needs {safeguard:?}");
    }
}

#[test]
fn a_planned_move_breaks_key_order_without_stored_locks() {
    let breaks = |seed| {
        let mut world = World::new(seed);
        world.omitted = Some(Safeguard::StoredLocks);
        world.run().is_err_and(|violation| violation.contains("during a lock"))
    };
    assert!((1..=SEEDS).any(breaks));
}

#[test]
fn a_redrive_repeats_a_job_without_any_one_of_its_defences() {
    let letters = Vec::from_iter((0..40).map(|at| Some(Offset(at))));
    for omitted in [
        None,
        Some(Safeguard::OmittedLetters),
        Some(Safeguard::FencedClose),
        Some(Safeguard::FencedBatch),
    ] {
        let run = |seed| {
            let mut redrives = Redrives::default();
            let mut random = Seeded::new(seed);
            redrives.omitted = omitted;
            (0..800).try_for_each(|step| redrives.step(&mut random, &letters[..step / 20]))?;
            redrives.finish(&letters)
        };
        let seeds = if omitted.is_some() { 100 * SEEDS } else { SEEDS };
        let violation = (1..=seeds).find_map(|seed| Some((seed, run(seed).err()?)));
        println!("without {omitted:?}: {violation:?}");
        assert_eq!(
            violation.map(|violation| violation.1.ends_with("twice")),
            omitted.map(|_| true)
        );
    }
}
