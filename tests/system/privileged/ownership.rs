//! Commands that run on the directory of another user.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at, well, well_text};
use crate::common::{Node, purlin, scratch};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::process::Command;

#[test]
fn a_recovery_by_root_leaves_the_files_to_their_owner() {
    let folder = scratch("ownership-");
    let [linked, pointed_at] = ["linked", "target"].map(|it| folder.path().join(it));
    let mut cluster = Cluster::start(3);
    cluster.wait_for_voters();
    cluster.create_topic("t", 1, 3, &[]);
    for node in cluster.nodes_mut() {
        node.kill_nine();
    }
    let data = cluster.node(1).data().to_owned();
    well(Command::new("chown").args(["-R", "4711:4711"]).arg(&data));
    for outside in [&linked, &pointed_at] {
        std::fs::write(outside, "root's").expect("written");
    }
    std::fs::hard_link(&linked, data.join("hard.link")).expect("linked");
    symlink(&pointed_at, data.join("soft.link")).expect("linked");

    well(purlin().args(["node", "recover", "--yes", "--data-dir"]).arg(&data));
    let of_root = ["-uid", "0", "!", "-name", "*.link"];
    assert_eq!(well_text(Command::new("find").arg(&data).args(of_root)), "");
    assert_eq!([linked, pointed_at].map(|it| it.metadata().expect("exists").uid()), [0, 0]);
}

#[test]
fn mounts_of_another_user_keep_their_mode_and_hide_their_records() {
    let folder = scratch("mounts-");
    let [data, backup] = ["data", "backup"].map(|name| folder.path().join(name));
    well(Command::new("install").args(["-d", "-o", "4711", "-m", "777"]).args([&data, &backup]));
    well(Command::new("chmod").arg("755").arg(folder.path()));
    let mut node = Node::in_dir(&data).start(&["init"]);
    well(&mut purlin_at(node.bootstrap(), &["topic", "create", "confidential"]));
    // An earlier release has left everything to the umask.
    node.terminate();
    well(Command::new("chmod").args(["-R", "o+rX"]).arg(&data));
    node.restart();
    well(purlin_at(node.bootstrap(), &["cluster", "backup"]).arg(&backup));

    for mount in [&data, &backup] {
        assert_eq!(mount.metadata().expect("exists").mode() & 0o777, 0o777);
        let mut other_user = Command::new("setpriv");
        other_user.args(["--reuid=4712", "--regid=4712", "--clear-groups", "find"]).arg(mount);
        let readable = finish(other_user.args(["-readable"]).current_dir("/")).text();
        assert_eq!(readable.trim(), mount.to_str().expect("UTF-8"));
    }
}
