//! What other users of the machine, and deleted users, can still get at.

use super::tenant_node::TenantNode;
use crate::common::msg;
use crate::common::wait::eventually;
use crate::common::wire::{batch, fetch_request};
use purlin_base::protocol::ErrorCode;
use serde_json::json;
use std::fs::{self, Permissions};
use std::io::BufRead as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The files at or below `path` that the mode bits let any user read.
fn readable_by_others(path: &Path) -> Vec<PathBuf> {
    let Ok(metadata) = path.metadata() else { return Vec::new() };
    match metadata.is_dir() {
        true if metadata.mode() & 0o001 != 0 => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.flat_map(|entry| readable_by_others(&entry.path())).collect()
        }
        false if metadata.mode() & 0o004 != 0 => vec![path.to_owned()],
        _ => Vec::new(),
    }
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

/// Gives a tree the modes that a umask of 022 gives.
fn open_to_others(path: &Path) {
    let is_dir = path.is_dir();
    fs::set_permissions(path, Permissions::from_mode(if is_dir { 0o755 } else { 0o644 })).unwrap();
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        open_to_others(&entry.path());
    }
}

#[test]
#[ignore = "tests/tier long"]
fn records_backups_and_the_tier_are_closed_to_others_and_a_file_sink_is_not() {
    let shared = crate::common::scratch("shared-");
    let [tier, backup, sink, pipeline] =
        ["tier", "backup", "out", "copy.toml"].map(|name| shared.path().join(name));
    fs::create_dir(&tier).unwrap();
    fs::write(tier.join("theirs"), "another program's").unwrap();
    open_to_others(shared.path());
    let mut site = TenantNode::start(&[&format!("purlin.remote.url=file://{}", tier.display())]);
    site.feed("produce t --create", "confidential\n");
    let take_backup = format!("cluster backup {}", backup.display());
    site.run(&take_backup);
    let cluster = tier.join(&site.node.ready().cluster);
    eventually("the tier's marker", || cluster.join("owner").exists().then_some(()));
    let data = site.node.data().to_owned();
    let exposed = || [&data, &backup, &cluster].map(|path| readable_by_others(path)).concat();
    assert_eq!(exposed(), [] as [PathBuf; 0]);

    // An earlier release has left everything to the umask.
    site.node.terminate();
    for path in [&data, &backup, &cluster] {
        open_to_others(path);
    }
    site.node.restart();
    site.run(&take_backup);
    eventually("closed directories", || exposed().is_empty().then_some(()));
    assert_eq!([&data, &backup, &cluster].map(|path| mode(path)), [0o750; 3]);
    assert_eq!(readable_by_others(&tier), [tier.join("theirs")]);

    let text = format!(
        "name = 'copy'\n[source]\ntype = 'topic'\ntopic = 't'\n[sink]\ntype = 'file'\npath = '{}'\n",
        sink.join("t.jsonl").display()
    );
    fs::write(&pipeline, text).unwrap();
    site.run(&format!("connect run {} --exit-at-end", pipeline.display()));
    assert_eq!(mode(&sink.join("t.jsonl")), mode(&pipeline), "it follows the umask");
}

#[test]
#[ignore = "tests/tier long"]
fn a_deleted_user_loses_her_connections_and_searches_and_a_new_password_ends_none() {
    use purlin_base::protocol::messages::alter_user_scram_credentials::ScramCredentialDeletion;
    let site = TenantNode::start(&[]);
    let mut root = site.login("root");
    let topic = root.create_named("eve-t", 1, &[]);
    let [mut waiting, mut idle, mut busy] = ["eve"; 3].map(|user| site.login(user));
    site.feed("produce eve-slow --create", &"1\n".repeat(200));
    let endless = json!({ "filter": "last(repeat(1))" });
    let (status, search) = site.post("eve", "topics/eve-slow/search", &endless);
    assert_eq!(status, 200);
    let removal = |name: &str, mechanisms: &[i8]| {
        let deletion = |&mechanism: &i8| ScramCredentialDeletion {
            name: name.to_owned().into(),
            mechanism,
            ..Default::default()
        };
        let deletions = mechanisms.iter().map(deletion).collect();
        msg!(alter_user_scram_credentials::AlterUserScramCredentialsRequest { deletions })
    };

    site.run("user set-password eve");
    assert_eq!(root.call(&removal("eve", &[1]), 0).results[0].error_code, ErrorCode::None);
    assert_eq!(busy.produce(&topic, batch(&["allowed"])).error_code, ErrorCode::None);
    let mut fetch = fetch_request(&topic, 1);
    (fetch.max_wait_ms, fetch.min_bytes) = (60_000, 1);
    waiting.send(&fetch, 12);

    assert_eq!(root.call(&removal("eve", &[2]), 0).results[0].error_code, ErrorCode::None);
    assert_eq!(root.produce(&topic, batch(&["confidential"])).error_code, ErrorCode::None);
    site.run("user create eve");
    assert_eq!(waiting.receive_frame(), None);
    assert!(idle.is_closed() && busy.is_closed());
    assert!(search.lines().map_while(Result::ok).any(|line| line.contains("eve was deleted")));

    // Kafka's tools let a user delete itself, and wait for the response.
    assert_eq!(root.call(&removal("root", &[1, 2]), 0).results[0].error_code, ErrorCode::None);
    assert!(root.is_closed());
}
