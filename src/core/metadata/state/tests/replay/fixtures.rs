//! The Raft logs that the releases wrote replay to the records that they stored themselves.
//!
//! The types here spell out the released layouts, so they do not change with the Raft library.

use super::{Records, records_of, upgrade_folder};
use crate::state::proposal::Proposal;
use crate::state::{Delta, State, codec};
use bytes::{Buf as _, Bytes};
use purlin_base::protocol::records::{BatchHeader, decode_records};
use purlin_base::types::{ClusterId, NodeId};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each archive, with one node of each of its clusters.
const FIXTURES: &[(&str, &[i32])] = &[
    ("4cae6ba", &[1]),
    ("1691147", &[1]),
    ("eddd999", &[1]),
    ("497593f", &[1, 4, 6, 7]),
    ("c8bc0fc", &[1, 4, 6, 7, 9]),
    ("25835bc8", &[1, 4, 6, 7, 9]),
    ("raised-to-11", &[1]),
];

/// Term, node and index.
type LogId = (u64, u64, u64);

/// The sets of voters, and each member's address.
type Membership = (Vec<BTreeSet<u64>>, BTreeMap<u64, String>);

#[derive(Deserialize)]
enum Payload {
    Blank,
    Proposal(Box<Proposal>),
    Membership { _members: Membership },
}

/// The state store's own record.
#[derive(Deserialize)]
struct StoreMeta {
    _owner: (ClusterId, NodeId),
    last: Option<LogId>,
    _membership: (Option<LogId>, Membership),
    _count_and_fingerprint: (u64, u64),
}

/// The records that a release had after applying some entries.
struct Evidence {
    entries: u64,
    records: Records,
}

fn files(folder: &Path, extension: &str) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn read_log(folder: &Path) -> Vec<(LogId, Payload)> {
    let mut entries = Vec::new();
    for path in files(folder, "log") {
        let mut rest = Bytes::from(fs::read(path).unwrap());
        // Preallocated zeros follow the last batch.
        while let Ok(header) = BatchHeader::parse(&rest) {
            let batch = rest.split_to(header.total_bytes());
            let record = decode_records(&batch, 1 << 20).unwrap().next().unwrap().unwrap();
            entries.push(codec::decode(2, &record.value.unwrap()).unwrap());
        }
    }
    entries
}

fn read_snapshot(path: &Path) -> Evidence {
    fn sized(bytes: &mut Bytes) -> Vec<u8> {
        let length = bytes.get_u32_le() as usize;
        bytes.split_to(length).to_vec()
    }
    let mut bytes = Bytes::from(fs::read(path).unwrap());
    // The envelope and a version precede the meta. A version and the cluster id follow it.
    bytes.advance(20 + 1);
    let meta = sized(&mut bytes);
    bytes.advance(1 + 16);
    let (last, _, _): (Option<LogId>, (Option<LogId>, Membership), String) =
        codec::decode(1, &meta).unwrap();
    let count = bytes.get_u64_le();
    let records = (0..count).map(|_| (sized(&mut bytes), sized(&mut bytes))).collect();
    Evidence { entries: last.unwrap().2 + 1, records }
}

fn read_store(folder: &Path) -> Evidence {
    let store = sled::Config::new().path(folder).flush_every_ms(None).open().unwrap();
    let meta: StoreMeta = codec::decode(1, &store.get(b"m").unwrap().unwrap()).unwrap();
    let pairs = store.scan_prefix(b"r").map(Result::unwrap);
    let records = pairs.map(|(key, value)| (key[1..].to_vec(), value.to_vec())).collect();
    Evidence { entries: meta.last.unwrap().2 + 1, records }
}

/// Replays a node's log from its first entry, past each of its snapshots and its state store.
fn check_node(folder: &Path, name: &str) {
    let snapshots = files(&folder.join("raft/snapshots"), "snapshot");
    let mut unmet: Vec<Evidence> = snapshots.iter().map(|path| read_snapshot(path)).collect();
    unmet.push(read_store(&folder.join("state")));
    let mut state = State::default();
    for (index, (id, payload)) in (0u64..).zip(read_log(&folder.join("raft/log"))) {
        assert_eq!(id.2, index, "{name}: the log has a gap");
        if let Payload::Proposal(proposal) = payload {
            proposal.apply(&mut state, index, &mut Delta::default());
        }
        for stored in unmet.extract_if(.., |stored| stored.entries == index + 1) {
            assert_eq!(records_of(&state), stored.records, "{name}, after entry {index}");
        }
    }
    assert!(unmet.is_empty(), "{name}: the log ends before what was applied");
}

fn check_fixture(fixture: &str, nodes: &[i32]) {
    let scratch = tempfile::tempdir().unwrap();
    let folders: Vec<String> = nodes.iter().map(|id| format!("node-{id}/metadata")).collect();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(upgrade_folder().join(format!("{fixture}.tar.gz")));
    tar.arg("-C").arg(scratch.path()).args(&folders);
    assert!(tar.status().expect("this test needs tar").success(), "{tar:?}");
    for folder in &folders {
        check_node(&scratch.path().join(folder), &format!("{folder} of {fixture}"));
    }
}

#[test]
fn the_logs_of_the_releases_give_the_records_that_they_stored() {
    std::thread::scope(|scope| {
        for (fixture, nodes) in FIXTURES {
            scope.spawn(move || check_fixture(fixture, nodes));
        }
    });
}
