//! A log of a released metadata version replays to the same states and responses, for ever.
//!
//! The logs are frozen as bytes in `tests/system/upgrade/replay`, each with its digest. If a test here
//! fails, gate the new rule on a metadata version: those files never change.
//!
//! `recorder`, `rules` and `walk` run only to write a file that is missing, so no change to them, to
//! validation or to a planner can move a digest. `fixtures` replays logs that the releases wrote,
//! and `migrated` raises the states of the frozen ones to the latest version.

mod fixtures;
mod migrated;
mod recorder;
mod rules;
mod walk;

use crate::state::proposal::Proposal;
use crate::state::record::{self, Loader};
use crate::state::{Delta, Refusal, Response, State, codec};
use purlin_base::protocol::records::Compression;
use purlin_base::protocol::records::codec::{compress, decompress};
use purlin_base::types::version::MetadataVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The newest metadata version that a release has.
const RELEASED: i16 = 11;

const REGENERATE: &str =
    "PURLIN_TEST_REGENERATE=1 cargo test -p purlin-metadata tests::replay -- --include-ignored";

/// The version byte of the frozen files, and of the entries in them.
const FORMAT: u8 = 1;

/// The records of a larger state take too long to encode, so only its responses are digested.
const DIGESTED_PARTITIONS_MAX: usize = 1_000;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// A history from the empty state. An item's position is its Raft index.
#[derive(Debug, Serialize, Deserialize)]
struct Log {
    name: String,
    items: Vec<Item>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Item {
    /// An encoded [`Proposal`].
    Entry(Vec<u8>),
    /// The state that a forced recovery continues with.
    Snapshot(Records),
}

impl Item {
    fn apply(&self, state: &mut State, index: u64) -> Response {
        match self {
            Self::Entry(bytes) => {
                let proposal: Proposal = codec::decode(FORMAT, bytes).unwrap();
                assert_eq!(codec::encode(FORMAT, &proposal), *bytes, "{proposal:?}");
                proposal.apply(state, index, &mut Delta::default())
            }
            Self::Snapshot(records) => {
                let mut loader = Loader::default();
                for (key, value) in records {
                    loader.add(key, value).unwrap();
                }
                *state = loader.finish().unwrap();
                Response::Nothing
            }
        }
    }
}

impl Log {
    /// A digest of the state and the response after every item.
    fn digest(&self) -> u64 {
        let mut state = State::default();
        let mut digest = 0u64;
        for (index, item) in (0..).zip(&self.items) {
            let mut response = item.apply(&mut state, index);
            clear_messages(&mut response);
            let is_small = state.partition_count() <= DIGESTED_PARTITIONS_MAX;
            let records = if is_small { record::digest(&state) } else { 0 };
            let chain = [digest, records].map(u64::to_le_bytes);
            digest = record::fingerprint(chain.as_flattened(), &codec::encode(FORMAT, &response));
        }
        digest
    }
}

/// The kind of a refusal is pinned, but its wording may change.
fn clear_messages(response: &mut Response) {
    fn clear<T>(outcome: &mut Result<T, Refusal>) {
        if let Err(refusal) = outcome {
            refusal.message.clear();
        }
    }
    match response {
        Response::Nothing => {}
        Response::RegisterBroker(outcome) => clear(outcome),
        Response::AllocateProducerIds(outcome) => clear(outcome),
        Response::AdmitNode(outcome) => clear(outcome),
        Response::UnregisterBroker(outcome) => clear(outcome),
        Response::CreateTopics(all) => all.iter_mut().for_each(|one| clear(&mut one.outcome)),
        Response::DeleteTopics(all) => all.iter_mut().for_each(|one| clear(&mut one.outcome)),
        Response::CreatePartitions(all) => all.iter_mut().for_each(|one| clear(&mut one.outcome)),
        Response::ElectLeaders(all) => all.iter_mut().for_each(|one| clear(&mut one.outcome)),
        Response::AlterPartitions(all) => all.iter_mut().for_each(clear),
        Response::ChangeFencing(all)
        | Response::AlterConfigs(all)
        | Response::UpdateFeatures(all)
        | Response::AlterReassignments(all)
        | Response::ReplicasFailed(all) => all.iter_mut().for_each(clear),
    }
}

fn records_of(state: &State) -> Records {
    let mut records = Records::new();
    record::visit(state, |key, value| drop(records.insert(key, value)));
    records
}

fn upgrade_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/system/upgrade")
}

/// Reads a frozen file. Regenerating writes one that is missing, and never replaces one.
fn frozen(name: &str, content: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let folder = upgrade_folder().join("replay");
    let path = folder.join(name);
    if std::env::var_os("PURLIN_TEST_REGENERATE").is_some() && !path.exists() {
        fs::create_dir_all(&folder).unwrap();
        fs::write(&path, content()).unwrap();
    }
    fs::read(&path).unwrap_or_else(|error| {
        panic!("tests/system/upgrade/replay/{name}: {error}; write a new one with\n  {REGENERATE}")
    })
}

fn logs(name: &str, record: impl FnOnce() -> Vec<Log>) -> Vec<Log> {
    let pack = || compress(Compression::Zstd, &codec::encode(FORMAT, &record()));
    let packed = frozen(&format!("{name}.zst"), pack);
    let bytes = decompress(Compression::Zstd, &packed, 16 << 20).unwrap();
    codec::decode(FORMAT, &bytes).unwrap()
}

/// Stands in for the recording of a log that has versions which no longer run.
fn unrecordable() -> Vec<Log> {
    panic!("only an earlier release could record this log; restore its file from git")
}

/// Replays the frozen logs of this name, and compares them with their frozen digests.
fn check(name: &str, record: impl FnOnce() -> Vec<Log>) {
    let line = |log: &Log| format!("{:016x} {:>5} {}\n", log.digest(), log.items.len(), log.name);
    let found: String = logs(name, record).iter().map(line).collect();
    let pinned = frozen(&format!("{name}.txt"), || found.clone().into_bytes());
    let pinned = String::from_utf8(pinned).unwrap();
    let changed: Vec<&str> = found.lines().filter(|line| !pinned.contains(*line)).collect();
    assert!(found == pinned, "these logs of {name} no longer replay as released: {changed:#?}");
}

#[test]
fn the_logs_of_each_released_version_keep_their_digests() {
    let record = |level| {
        if MetadataVersion(level).needs_migration() {
            return unrecordable();
        }
        let mut logs = rules::logs(level);
        logs.push(walk::at(level));
        logs
    };
    std::thread::scope(|scope| {
        for level in 1..=RELEASED {
            scope.spawn(move || check(&format!("version-{level}"), || record(level)));
        }
    });
}

#[test]
fn a_log_that_is_raised_through_the_versions_keeps_its_digest() {
    check("raised-to-11", unrecordable);
}

/// The limit on a node's partitions applies from version 8. One log has both sides, for its size.
#[test]
#[ignore = "tests/tier long"]
fn a_log_that_fills_a_node_keeps_its_digest() {
    check("full-node", unrecordable);
}
