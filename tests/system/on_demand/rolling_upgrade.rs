//! Upgrades from a release's own binary. Run them with `tests/tier upgrade` after changing a format,
//! a command or an RPC. `previous` needs the previous release, and `older` any release before it.

use crate::common::cluster::{Cluster, block_on, metric};
use crate::common::commands::well_text;
use crate::common::load::{Plan, Run, id_in, native};
use crate::common::upgrade::{assert_refused_beside, fill_keyrings, start_nodes, unpack};
use crate::common::wait::Wait;
use crate::common::{Node, binary, command_of, scratch, shell};
use futures::future::join_all;
use purlin_base::env::disk::RealDisk;
use purlin_base::types::version::MetadataVersion;
use purlin_client_core::admin::{Admin, ConfigChange, Resource};
use purlin_metadata::describe_file;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const TOPIC: &str = "ledger";
const TRANSACTED: &str = "payments";
/// Its configs change until the metadata log is purged.
const ALTERED: &str = "altered";
/// The longest time for the entries of three metadata snapshots. A node keeps its log back to the
/// oldest of three, and no setting or command takes a snapshot sooner.
const PURGE_LIMIT: Duration = Duration::from_secs(900);

fn released() -> PathBuf {
    let released = std::env::var_os("PURLIN_TEST_RELEASED").map(PathBuf::from);
    released.expect("run `tests/tier upgrade`, or set PURLIN_TEST_RELEASED")
}

fn assert_version(cluster: &Cluster, version: MetadataVersion) {
    assert_eq!(cluster.json("cluster upgrade status")["finalized"], version.level());
}

fn applied_index(node: &Node) -> i64 {
    metric(&node.ready().admin, "purlin_metadata_applied_index").expect("the node responds")
}

/// The last entry that the node has deleted from its metadata log.
fn purged_index(node: &Node) -> Option<i64> {
    let fields = describe_file(&RealDisk, &node.data().join("metadata/raft/purged"))?.ok()?;
    fields.first()?.1.rsplit('-').next()?.parse().ok()
}

struct Upgrade {
    run: Run,
    cluster: Cluster,
    /// One topic is created for each mix of versions.
    topics: Vec<String>,
    /// The records that a consumer group has read so far.
    consumed: BTreeSet<u64>,
    /// The values that transactions have committed.
    committed: BTreeSet<String>,
}

impl Upgrade {
    /// Restarts each node with `binary`. `killed` gets SIGKILL, so the other version recovers it.
    ///
    /// With `sends_snapshot`, node 1 stays down until it needs a snapshot. It gets that from a
    /// controller of the other release, which it then follows.
    fn roll(&mut self, binary: &Path, killed: i32, sends_snapshot: bool) {
        for id in self.cluster.ids() {
            let node = self.cluster.node(id);
            if id == killed {
                node.kill_nine();
            } else {
                assert!(node.terminate().success(), "node {id} stops cleanly");
            }
            node.set_binary(binary);
            let purged = (sends_snapshot && id == 1).then(|| self.purge_without_node_1());
            self.cluster.restart(id);
            self.exercise();
            if let Some(purged) = purged {
                assert!(applied_index(self.cluster.node(1)) > purged, "node 1 has the snapshot");
                assert!(
                    matches!(self.cluster.controller(), Some(2 | 3)),
                    "the other release leads"
                );
            }
            println!("node {id} runs {}", binary.display());
            if id != 3 {
                let refused = self.cluster.command(&["cluster", "upgrade", "finalize"]);
                refused.expect_err("a cluster with an old node cannot be finalised");
            }
        }
    }

    /// Changes metadata until both other nodes have purged entries that node 1 lacks. Returns an index
    /// that node 1 can then reach only through a snapshot.
    fn purge_without_node_1(&self) -> i64 {
        let others = &self.cluster.nodes()[1..];
        let bootstrap = self.cluster.bootstrap_without(&[1]);
        let topic = Resource::Topic(ALTERED.to_owned());
        let client = async |number: u32| {
            let admin = Admin::new(native::connect(&bootstrap, LIMIT).await);
            for round in 0..32 {
                let size = 2_000_000 + 32 * number + round;
                let change = ConfigChange::Set("max.message.bytes".into(), format!("{size}"));
                // A change fails while the nodes elect a controller.
                let _ = admin.alter_configs(&topic, &[change], false).await;
            }
        };
        // Each response waits until the nodes have taken the change up, so one client would be slow.
        let alter = || block_on(join_all((0..16).map(&client)));
        alter();
        let lacked = others.iter().map(applied_index).max();
        Wait::up_to(PURGE_LIMIT).eventually("purged metadata logs", || {
            alter();
            others.iter().map(purged_index).min().flatten().filter(|index| Some(*index) > lacked)
        })
    }

    /// Checks that writes, metadata changes and groups work, and that all nodes agree.
    fn exercise(&mut self) {
        self.run.load.wait_for_each(self.run.start.us(), LIMIT);
        self.cluster.wait_healthy();
        self.cluster.elect_preferred(LIMIT);
        let topic = format!("step-{}", self.topics.len());
        self.cluster.create_topic(&topic, 1, 3, &[("cleanup.policy", "compact")]);
        self.topics.push(topic);
        for (_, address) in self.cluster.clients() {
            self.cluster.wait_until_at(&address, "every topic is known", LIMIT, |view| {
                self.topics.iter().all(|topic| view.contains_key(&(topic.clone(), 0)))
            });
        }
        self.run.load.wait_for_more(300, LIMIT);
        consume(&self.cluster, &mut self.consumed);
        self.transact();
        self.cluster.assert_alive();
    }

    /// Commits a transaction, and waits until exactly the committed records are visible.
    fn transact(&mut self) {
        let values = (0..9).map(|number| format!("{}.{number}", self.topics.len()));
        let input: String = values.clone().map(|value| format!("{value},{value}\n")).collect();
        self.committed.extend(values);
        let folder = scratch("rolling-");
        let file = folder.path().join("input");
        std::fs::write(&file, input).expect("written");
        let produce = format!("produce {TRANSACTED} -K , --transactional-id payer");
        let words = Vec::from_iter(produce.split(' ').chain(file.to_str()));
        self.cluster.command(&words).expect("a transaction commits");
        let read = format!("consume {TRANSACTED} --from-beginning -e -q");
        self.cluster.wait_for_lines(&read, self.committed.iter().cloned());
    }
}

fn consume(cluster: &Cluster, consumed: &mut BTreeSet<u64>) {
    for line in cluster.output(&format!("consume {TOPIC} --group audit -e -q")).lines() {
        let id = id_in(line.as_bytes()).expect("a record of the load");
        assert!(consumed.insert(id.number), "a committed offset went back: {id} was read twice");
    }
}

/// A finalised or migrated directory stops the release's binary.
fn assert_release_refuses_directory(node: &mut Node) {
    node.set_binary(&released());
    let mut old = node.command(&["start"]);
    node.set_binary(&binary());
    let output = shell::run(&mut old, LIMIT).expect("the old binary refuses the directory");
    assert!(!output.success && output.all().contains("meta.properties"), "{}", output.all());
}

/// Stops node 3, which this build must refuse to start while the others run.
fn assert_node_3_is_refused(cluster: &mut Cluster) {
    let named = format!("node 1 at {} runs release", cluster.node(1).ready().rpc);
    let node = cluster.node(3);
    assert!(node.terminate().success());
    node.set_binary(&binary());
    assert_refused_beside(&named, &mut node.command(&["start"]), node.data());
    node.set_binary(&released());

    let folder = scratch("joiner-");
    let new = folder.path().join("data");
    let seed = cluster.node(1).ready().rpc.clone();
    assert_refused_beside(
        &named,
        &mut Node::in_dir(&new).command(&["join", "--seed", &seed]),
        &new,
    );
}

#[test]
fn previous_loses_nothing_forward_back_forward_and_finalised() {
    let released = released();
    let cluster = Cluster::builder(3).binary(&released).start_cluster();
    cluster.create_topic(TOPIC, 6, 3, &[("min.insync.replicas", "2"), ("segment.ms", "5000")]);
    let run = Run::start(&cluster.clients(), Plan { rate: 300, ..Plan::native(TOPIC, 6) });
    cluster.create_topic(TRANSACTED, 3, 3, &[]);
    cluster.create_topic(ALTERED, 1, 3, &[]);
    let mut upgrade = Upgrade {
        run,
        cluster,
        topics: Vec::new(),
        consumed: BTreeSet::new(),
        committed: BTreeSet::new(),
    };
    upgrade.exercise();

    // No node of the release answers the stop check, so the command works it out.
    upgrade.cluster.output("node can-stop 1 --wait --allow-unavoidable");
    let refusal = upgrade.cluster.command(&["node", "can-stop", "1", "2", "--wait"]);
    let refusal = refusal.expect_err("two of three nodes");
    assert!(refusal.contains("majority") && refusal.contains("refuse writes"), "{refusal}");

    upgrade.roll(&binary(), 1, true);
    upgrade.roll(&released, 2, true);
    upgrade.roll(&binary(), 3, false);
    assert_version(&upgrade.cluster, MetadataVersion::PREVIOUS);
    upgrade.cluster.output("cluster upgrade finalize");
    upgrade.exercise();

    upgrade.cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    upgrade.cluster.nodes_mut().iter_mut().for_each(assert_release_refuses_directory);
    upgrade.cluster.restart_all();
    upgrade.exercise();

    let Upgrade { run, cluster, mut consumed, .. } = upgrade;
    assert_version(&cluster, MetadataVersion::LATEST);
    assert_eq!(run.load.errors(), Vec::<String>::new());
    let history = run.finish(false);
    history.assert_faultless("rolling upgrade");
    consume(&cluster, &mut consumed);
    assert_eq!(consumed.len(), history.sent.len(), "the group read every record");
}

#[test]
fn previous_must_finalise_an_old_fixture_and_then_a_node_that_missed_that_catches_up() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack("1691147", folder);
    let mut cluster = Cluster::of(start_nodes(&released(), &[1, 2, 3], 10_910, folder, &[]));
    cluster.wait_healthy();
    let read = "consume orders --from-beginning -e -q";
    let records = cluster.output(read).lines().count();
    assert_node_3_is_refused(&mut cluster);

    let mut finalize = command_of(&released(), &[]);
    finalize.args(["cluster", "upgrade", "finalize", "-b", &cluster.bootstrap_without(&[3])]);
    shell::run_well(&mut finalize, LIMIT).expect("a stopped node counts with its last binary");
    cluster.node(3).set_binary(&binary());
    cluster.restart(3);
    cluster.wait_healthy();
    assert_version(&cluster, MetadataVersion::PREVIOUS);
    assert_eq!(cluster.output(read).lines().count(), records);

    assert!(cluster.node(3).terminate().success());
    cluster.node(3).set_binary(&released());
    cluster.restart(3);
    cluster.wait_healthy();
}

#[test]
fn previous_admits_a_secure_node_only_once_it_has_finalised_an_old_fixture() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack("497593f", folder);
    fill_keyrings(folder, &[4, 5]);
    let nodes = start_nodes(&released(), &[4, 5], 10_620, folder, &[]);
    let as_admin = |line: &str| {
        let mut command = command_of(&released(), &[]);
        command.current_dir(folder).args(line.split(' '));
        command.args(["--command-config", "node-4/admin.properties", "--connect-timeout", "30"]);
        well_text(&mut command)
    };
    let token = as_admin("node token");
    let seed = nodes[0].ready();
    let join = ["join", "--seed", &seed.rpc, "--token", token.trim()];
    let new = folder.join("new");
    let named = format!("node {} at {} runs release 0.1.4", seed.node, seed.rpc);
    assert_refused_beside(&named, &mut Node::in_dir(&new).command(&join), &new);

    // A node that was admitted, and has not finished joining, would prevent this.
    as_admin("cluster upgrade finalize");
    drop(Node::in_dir(&new).start(&join));
}

#[test]
fn older_does_not_roll_but_migrates_once_it_is_stopped() {
    let mut cluster = Cluster::builder(3).binary(&released()).start_cluster();
    cluster.create_topic(TOPIC, 6, 3, &[("min.insync.replicas", "2")]);
    let run = Run::start(&cluster.clients(), Plan { rate: 300, ..Plan::native(TOPIC, 6) });
    run.load.wait_for_more(300, LIMIT);
    assert_node_3_is_refused(&mut cluster);
    cluster.restart(3);
    cluster.wait_in_sync(LIMIT);

    // Node 3 misses the migration.
    assert!(cluster.node(3).terminate().success());
    run.load.wait_for_more(300, LIMIT);
    for id in [1, 2] {
        cluster.node(id).kill_nine();
        cluster.node(id).set_binary(&binary());
    }
    cluster.restart_together(&[1, 2]);
    assert_version(&cluster, MetadataVersion::LATEST);

    let stale = cluster.node(3).spawn_again(&[]);
    let is_rejected = |node: &Node| node.log().contains("speaks other protocol versions");
    Wait::up_to(LIMIT)
        .until("the old release is rejected", || cluster.nodes()[..2].iter().any(is_rejected));
    run.load.wait_for_more(300, LIMIT);
    drop(stale);

    cluster.node(3).set_binary(&binary());
    cluster.restart(3);
    cluster.wait_healthy();
    run.load.wait_for_each(run.start.us(), LIMIT);
    run.finish(false).assert_faultless("migration");
    cluster.node(3).kill_nine();
    assert_release_refuses_directory(cluster.node(3));
}
