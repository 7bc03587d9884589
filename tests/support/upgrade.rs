//! The data directories that releases wrote, and the refusal to start on them beside an older release.

use crate::commands::{LIMIT, finish};
use crate::ports::Ports;
use crate::shell::run_well;
use crate::wait::Wait;
use crate::{Node, NodeLocation};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Unpacks `tests/system/upgrade/NAME.tar.gz`.
pub fn unpack(name: &str, folder: &Path) {
    let archive = format!("{}/../system/upgrade/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run_well(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(folder), LIMIT).expect("tar");
}

/// Puts a new CA into the release's keyrings, and returns its certificate. The fixture has none,
/// because a CA expires, and no private key may be checked in.
pub fn fill_keyrings(folder: &Path, nodes: &[u16]) -> String {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let key = KeyPair::generate().expect("a key");
    let certificate = parameters.self_signed(&key).expect("signed").pem();
    for node in nodes {
        // Edited as text, so that the format stays the release's and not this build's.
        let path = folder.join(format!("node-{node}/trust/ca.json"));
        let filled = std::fs::read_to_string(&path)
            .expect("a keyring")
            .replace(r#""CERTIFICATE""#, &json!(certificate).to_string())
            .replace(r#""KEY""#, &json!(key.serialize_pem()).to_string());
        let (fields, _) = filled.rsplit_once(r#""checksum":"#).expect("a checksum");
        let with_checksum = |checksum: u32| format!(r#"{fields}"checksum":{checksum}}}"#);
        let keyring = with_checksum(crc32c::crc32c(with_checksum(0).as_bytes()));
        std::fs::write(&path, keyring).expect("written");
    }
    certificate
}

/// The ports that the stored metadata names. Another test process may hold them for a while.
pub fn ports(base: u16, node: u16) -> Ports {
    let first = base + 3 * node;
    let what = format!("three free ports from {first}, which the fixture needs");
    Wait::up_to(LIMIT).every_ms(100).eventually(&what, || Ports::at(first))
}

/// Starts these nodes of an unpacked fixture, all at once, because none is ready without a quorum.
pub fn start_nodes(
    binary: &Path,
    nodes: &[u16],
    base_port: u16,
    folder: &Path,
    flags: &[&str],
) -> Vec<Node> {
    std::thread::scope(|scope| {
        let starting = Vec::from_iter(nodes.iter().map(|node| {
            // A stored bucket URL may be relative to the node's working directory.
            let within = vec!["env".to_owned(), format!("--chdir={}", folder.display())];
            let location = NodeLocation {
                within,
                ..NodeLocation::loopback(&folder.join(format!("node-{node}")))
            };
            let ports = ports(base_port, *node);
            let flags = flags.iter().map(ToString::to_string).collect();
            scope.spawn(move || {
                Node::at(location).binary(binary).ports(ports).flags(flags).start(&["start"])
            })
        }));
        starting.into_iter().map(|node| node.join().expect("the node starts")).collect()
    })
}

/// Runs a start that must exit with 2, name `older` and both ways to upgrade, and leave `data` as it is.
pub fn assert_refused_beside(older: &str, start: &mut Command, data: &Path) {
    let before = contents(data);
    let output = finish(start);
    assert_eq!(output.code, 2, "{}", output.all());
    for part in [older, "stop every node", "no rollback", "release 0.1.4", "upgrade finalize"] {
        assert!(output.all().contains(part), "{part} in {}", output.all());
    }
    assert_eq!(contents(data), before, "the refused start changed the directory");
}

/// Every path from `root` down, with the length and the checksum of each file.
fn contents(root: &Path) -> BTreeMap<PathBuf, Option<(usize, u32)>> {
    let mut found = BTreeMap::new();
    let mut unread = Vec::from_iter(root.exists().then(|| root.to_owned()));
    while let Some(path) = unread.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).expect("a directory");
            unread.extend(entries.map(|entry| entry.expect("an entry").path()));
            found.insert(path, None);
        } else {
            let bytes = std::fs::read(&path).expect("a file");
            found.insert(path, Some((bytes.len(), crc32c::crc32c(&bytes))));
        }
    }
    found
}
