//! Compaction under everything that can happen to a log: random appends, transactions, rounds of
//! compaction with appends, truncations and retention between their steps, restarts, and power cuts
//! at every write and sync.
//!
//! What must hold: the last value of every key is there, at its own offset; nothing else changed;
//! what was flushed stays; epochs, producers, aborted transactions and look-ups by time are right.
//!
//! A failure prints how to repeat it: `PURLIN_TEST_SEED=<seed> PURLIN_CUT=<change> cargo test --test
//! property log_compaction -- --include-ignored`. `PURLIN_TRACE=1` prints every step.

mod check;
mod world;

use std::sync::atomic::{AtomicU64, Ordering};
use world::World;

/// The least number of power cuts of one run.
const CRASHES: u64 = 3_000;
const STEPS: usize = 60;
const STEPS_AFTER: usize = 8;
/// Lives without a power cut.
const CALM_LIVES: u64 = 80;
const CALM_STEPS: usize = 250;

fn live(world: &mut World, steps: usize) {
    for _ in 0..steps {
        if !world.step() {
            break;
        }
    }
}

fn calm(seed: u64) {
    let mut world = World::new(seed);
    world.open(false).expect("open");
    for _ in 0..CALM_STEPS {
        assert!(world.step(), "nothing fails here");
    }
    world.check();
}

fn crash_at(seed: u64, cut: u64) {
    let mut world = World::new(seed);
    world.disk.cut_power_at(world.disk.changes() + cut);
    if world.open(false).is_ok() {
        live(&mut world, STEPS);
    }
    world.crash(seed.wrapping_mul(1_000_003).wrapping_add(cut));
    // And again, soon after: what a start does to end a replacement must itself survive.
    world.disk.cut_power_at(world.disk.changes() + cut % 40);
    live(&mut world, STEPS_AFTER);
    world.crash(cut);
}

fn changes_of(seed: u64) -> u64 {
    let mut world = World::new(seed);
    let before = world.disk.changes();
    world.open(false).expect("open");
    live(&mut world, STEPS);
    world.disk.changes() - before
}

fn guarded(seed: u64, cut: Option<u64>) {
    let run = || cut.map_or_else(|| calm(seed), |cut| crash_at(seed, cut));
    if let Err(panic) = std::panic::catch_unwind(run) {
        let cut = cut.map_or_else(String::new, |cut| format!("PURLIN_CUT={cut} "));
        eprintln!(
            "repeat with: PURLIN_TEST_SEED={seed} {cut}cargo test --test property log_compaction -- --include-ignored"
        );
        std::panic::resume_unwind(panic);
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

#[test]
fn the_last_value_of_every_key_stays() {
    crate::seed::range(0..CALM_LIVES).for_each(|seed| guarded(seed, None));
}

#[test]
#[ignore = "tests/tier long"]
fn a_power_cut_anywhere_in_a_compaction_loses_nothing() {
    let first = crate::seed::get(0);
    if let Some(cut) = number("PURLIN_CUT") {
        return guarded(first, Some(cut));
    }
    let (done, next) = (AtomicU64::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while done.load(Ordering::Relaxed) < CRASHES {
                    let seed = first + next.fetch_add(1, Ordering::Relaxed);
                    let changes = changes_of(seed);
                    (0..changes).for_each(|cut| guarded(seed, Some(cut)));
                    // Each cut is followed by a second one.
                    done.fetch_add(2 * changes, Ordering::Relaxed);
                }
            });
        }
    });
    let done = done.load(Ordering::Relaxed);
    println!("{done} power cuts in {} lives", next.load(Ordering::Relaxed));
    assert!(done >= CRASHES);
}
