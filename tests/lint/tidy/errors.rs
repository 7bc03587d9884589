//! Checks that a search of the manual for an error that a node sends finds what to do about it.

use crate::{read, report, scanned};
use purlin_base::protocol::ErrorCode;
use std::collections::BTreeSet;

/// The crates that choose the error codes of responses.
const SENDERS: &[&str] = &[
    "src/kafka/broker/",
    "src/kafka/coordinator/",
    "src/core/metadata/",
    "src/core/replication/",
    "src/node/",
    "src/extensions/catalog/",
    "src/extensions/mirror/",
    "src/extensions/registry/",
    "src/extensions/tiering/",
];

/// The variants of `ErrorCode` that those crates name outside their tests.
fn named_codes() -> BTreeSet<&'static str> {
    let senders = scanned("src").iter().filter(|source| {
        !source.test_only && SENDERS.iter().any(|folder| source.name.starts_with(folder))
    });
    let paths = senders.flat_map(|source| &source.paths).filter(|path| !path.in_test);
    let variants = paths.filter_map(|path| match path.segments.as_slice() {
        [.., owner, variant] if owner == "ErrorCode" => Some(variant.as_str()),
        _ => None,
    });
    variants.collect()
}

#[test]
fn each_error_that_a_node_sends_has_a_cure() {
    let page = read("docs/reference/ERRORS.md");
    let named = named_codes();
    let is_sent = |code: &&ErrorCode| code.is_err() && named.contains(&*format!("{code:?}"));
    let sent: Vec<_> = ErrorCode::ALL.iter().filter(is_sent).collect();
    assert!(sent.contains(&&ErrorCode::NotEnoughReplicas), "the scan finds the codes");
    let mut complaints = Vec::new();
    for code in sent {
        let start = format!("| `{}` ({}) | ", code.name(), code.to_i16());
        let row = page.lines().find_map(|line| line.strip_prefix(&start)?.strip_suffix(" |"));
        let cells = row.and_then(|row| row.split_once(" | "));
        if cells.is_none_or(|(cure, texts)| cure.trim().is_empty() || texts.trim().is_empty()) {
            complaints.push(format!("{start}WHAT TO DO | WHAT CLIENTS PRINT |"));
        }
    }
    report(&complaints, "Add these rows to docs/reference/ERRORS.md.");
}
