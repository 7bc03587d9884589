//! Faults of the metadata quorum and of connections, with real processes.

use crate::common::cluster::Cluster;
use crate::common::direct::{self, Direct};
use crate::common::findings::wait_for_code;
use crate::common::node::refused;
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, scratch};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const WAIT: Wait = Wait::up_to(TIMEOUT).every_ms(50);
const RAFT_LOG: &str = "metadata/raft/log/00000000000000000000.log";
const MIB: usize = 1024 * 1024;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// All files but the lock, which names the last process that held it.
fn files(dir: &Path) -> Files {
    let mut all = Files::new();
    for entry in std::fs::read_dir(dir).expect("listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.extend(files(&path));
        } else if !path.ends_with("lock") {
            all.insert(path.clone(), std::fs::read(path).expect("read"));
        }
    }
    all
}

fn restore(dir: &Path, copy: &Files) {
    std::fs::remove_dir_all(dir).expect("removed");
    for (path, bytes) in copy {
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("made");
        std::fs::write(path, bytes).expect("written");
    }
}

fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).expect("read");
    bytes[at] ^= 0x80;
    std::fs::write(path, bytes).expect("written");
}

/// The message of a start that must fail without changing a file.
fn refusal(data: &Path) -> String {
    let before = files(data);
    let output = refused(data, &["start"]);
    assert!(!output.success && files(data) == before, "files changed: {}", output.all());
    output.all()
}

fn produce(client: &mut Direct, bytes: usize) -> i64 {
    let request = direct::produce("orders", 0, &"x".repeat(bytes), 20_000);
    client.send(&request, direct::PRODUCE_VERSION).expect("sent");
    client.receive_produced().expect("a response").expect("appended")
}

/// Gives up before the node would time a stalled request out.
fn client(node: &Node) -> Direct {
    Direct::connect(node.bootstrap(), Duration::from_secs(20)).expect("connected")
}

#[test]
#[ignore = "tests/tier long"]
fn a_restored_voter_and_a_lagging_one_wait_for_the_third() {
    let mut cluster = Cluster::start(3);
    assert!(cluster.node(3).terminate().success());
    let copy = files(cluster.node(3).data());
    cluster.restart(3);
    cluster.create_topic("early", 1, 3, &[]);
    assert!(cluster.node(1).terminate().success());
    WAIT.until("a controller", || cluster.controller().is_some());
    cluster.create_topic("late", 1, 2, &[]);
    cluster.node(2).kill_nine();
    cluster.node(3).kill_nine();
    restore(cluster.node(3).data(), &copy);
    let admin = cluster.node(1).ready().admin.clone();
    std::thread::scope(|scope| {
        let [one, two, three] = cluster.nodes_mut() else { panic!("three nodes") };
        let early = [scope.spawn(|| one.restart()), scope.spawn(|| three.restart())];
        std::thread::sleep(Duration::from_secs(5));
        assert!(!early.iter().any(|start| start.is_finished()), "they formed a quorum");
        wait_for_code(&[&admin], "peer_rolled_back");
        two.restart();
    });
    cluster.wait_in_sync(TIMEOUT);
    assert_eq!(cluster.view().expect("metadata").len(), 2);
    cluster.node(1).wait_for_no_code("peer_rolled_back");
    let logs = cluster.logs();
    assert!(cluster.node(1).log().contains("rolled back") && !logs.contains("panic"), "{logs}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_voter_recovers_a_corrupt_or_deleted_raft_log_from_its_peers() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("orders", 3, 3, &[]);
    for id in [3, 1] {
        let node = cluster.node(id);
        node.kill_nine();
        match id {
            3 => flip(&node.data().join(RAFT_LOG), 300),
            _ => std::fs::remove_dir_all(node.data().join("metadata/raft")).expect("removed"),
        }
        node.restart();
        WAIT.until("recovery", || node.log().contains("voting again"));
        cluster.wait_in_sync(TIMEOUT);
        cluster.node(id).wait_for_no_code("metadata_recovering");
    }
    assert!(!cluster.logs().contains("panic"), "{}", cluster.logs());

    // Without its peers, the recovery lasts.
    cluster.kill_together(&[1, 2, 3]);
    let node = cluster.node(2);
    flip(&node.data().join(RAFT_LOG), 300);
    let _alone = node.spawn_again(&[]);
    node.wait_for_code("metadata_recovering");
}

#[test]
#[ignore = "tests/tier long"]
fn a_single_node_with_a_corrupt_raft_log_refuses_every_start() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("orders", 1, 1, &[]);
    let node = cluster.node(1);
    produce(&mut client(node), 1);
    node.kill_nine();
    flip(&node.data().join(RAFT_LOG), 300);
    for _ in 0..2 {
        let message = refusal(node.data());
        assert!(message.contains("purlin log repair"), "{message}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn damage_to_a_node_level_file_is_harmless_or_refused_without_changes() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("orders", 1, 1, &[]);
    let node = cluster.node(1);
    let data = node.data().to_owned();
    let mut offset = produce(&mut client(node), 1);
    for name in ["lock", "reserve", "node.toml", "meta.properties"] {
        for corruption in ["flip", "zero", "truncate", "delete"] {
            let path = data.join(name);
            WAIT.until(name, || path.metadata().is_ok_and(|file| file.len() > 0));
            node.kill_nine();
            let intact = std::fs::read(&path).expect("read");
            match corruption {
                "flip" => flip(&path, intact.len() / 2),
                "zero" => std::fs::write(&path, vec![0; intact.len()]).expect("written"),
                "truncate" => std::fs::write(&path, "").expect("written"),
                _ => std::fs::remove_file(&path).expect("removed"),
            }
            if let ("meta.properties", _) | ("node.toml", "flip" | "zero") = (name, corruption) {
                let message = refusal(&data);
                assert!(
                    message.contains(name) || corruption == "delete",
                    "{corruption}: {message}"
                );
                std::fs::write(&path, &intact).expect("written");
            }
            node.restart();
            offset += 1;
            assert_eq!(produce(&mut client(node), 1), offset, "{name}: {corruption}");
            if name == "node.toml" {
                std::fs::write(&path, &intact).expect("written");
            }
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_cluster_works_and_fails_over_at_a_round_trip_of_200_ms() {
    let (mut cluster, links) = Cluster::builder(3).start_linked();
    links.set_round_trip(Duration::from_millis(200));
    let mut unready = Instant::now();
    WAIT.until("all nodes to stay ready", || {
        if cluster.nodes().iter().any(|node| node.admin_get("/readyz").0 != 200) {
            unready = Instant::now();
        }
        unready.elapsed() > Duration::from_secs(3)
    });
    cluster.create_topic("orders", 3, 3, &[]);
    let controller = cluster.controller().expect("a controller");
    cluster.node(controller).kill_nine();
    WAIT.until("another controller", || cluster.controller().is_some());
    cluster.restart(controller);
    cluster.wait_in_sync(TIMEOUT);
}

#[test]
#[ignore = "tests/tier long"]
fn a_longer_election_timeout_delays_failover() {
    let mut cluster =
        Cluster::start_with(3, &["--set", "purlin.metadata.election.timeout.ms=3000"]);
    let (controller, began) = (cluster.controller().expect("a controller"), Instant::now());
    cluster.node(controller).kill_nine();
    WAIT.until("another controller", || cluster.controller().is_some());
    assert!(began.elapsed() > Duration::from_millis(1_500));
}

// CI has this in `a_stalled_request_holds_only_what_it_has_sent` and `half_frames_hold_no_memory`.
#[test]
#[ignore = "tests/tier long"]
fn soak_stalled_large_requests_do_not_hold_up_other_clients() {
    let cluster = Cluster::start(1);
    cluster.create_topic("orders", 1, 1, &[]);
    let node = &cluster.nodes()[0];
    let before = node.rss_bytes();
    let start = [&(90 * MIB as u32).to_be_bytes()[..], &vec![0; MIB]].concat();
    let stall = |_| {
        let mut socket = TcpStream::connect(node.bootstrap()).expect("connected");
        socket.set_write_timeout(Some(Duration::from_secs(10))).expect("set");
        socket.write_all(&start).expect("the node reads it");
        socket
    };
    let _stalled: Vec<TcpStream> = (0..100).map(stall).collect();
    assert_eq!([1, 900_000].map(|bytes| produce(&mut client(node), bytes)), [0, 1]);
    assert!(node.rss_bytes() < before + 256 * MIB as u64);
}

#[test]
#[ignore = "tests/tier long"]
fn idle_connections_on_every_port_leave_descriptors_for_segment_rolls() {
    purlin_base::env::descriptors::raise_limit();
    let dir = scratch("descriptors-");
    let within = ["sh", "-c", r#"ulimit -n 1024 && exec "$0" "$@""#].map(str::to_owned).to_vec();
    let location = NodeLocation { within, ..NodeLocation::loopback(&dir.path().join("data")) };
    let cluster = Cluster::of(vec![Node::at(location).start(&["init"])]);
    cluster.create_topic("orders", 1, 1, &[("segment.bytes", "1048576")]);
    let node = &cluster.nodes()[0];
    let mut producer = client(node);
    let mut idle = Vec::new();
    for (address, count) in
        [(node.bootstrap(), 1_050), (&node.ready().admin, 500), (&node.ready().rpc, 100)]
    {
        let address = address.parse().expect("an address");
        idle.extend((0..count).map_while(|_| {
            // Stays within the listen backlog.
            std::thread::sleep(Duration::from_micros(500));
            TcpStream::connect_timeout(&address, Duration::from_secs(5)).ok()
        }));
    }
    for offset in 0..6 {
        assert_eq!(produce(&mut producer, 600_000), offset);
    }
    assert_eq!(node.admin_get("/livez").0, 200);
    drop(idle);
    WAIT.until("new clients to be served", || cluster.view().is_ok());
}
