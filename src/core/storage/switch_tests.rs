//! The test switches of `purlin-base` work in the tests of another crate, where its `cfg(test)` is off.

use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::env::spawn::{as_worker, in_place};
use purlin_base::types::mutant::Mutant;

#[test]
fn a_worker_uses_the_disk_only_after_a_handover() {
    let touch = || MemoryDisk::new().changes();
    assert_eq!(as_worker(true, || in_place(touch)), 0);
    assert!(std::panic::catch_unwind(|| as_worker(true, touch)).is_err());
}

#[test]
fn the_environment_plants_a_bug() {
    let bug = Mutant::AckBeforeFlush;
    if let Ok(name) = std::env::var("PURLIN_TEST_MUTANT") {
        return assert_eq!(bug.is_active(), name == bug.name());
    }
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again.arg("the_environment_plants_a_bug").env("PURLIN_TEST_MUTANT", bug.name());
    let output = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}
