//! Commands that root runs on the directory of a service's user.

use crate::common::cluster::Cluster;
use crate::common::commands::{well, well_text};
use crate::common::{purlin, scratch};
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
