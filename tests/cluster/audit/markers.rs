//! Transaction markers that arrive after their retry, or in a topic with `write.caching`.

use super::{Transactional, committed, coordinator_of, create};
use crate::common::cluster::Cluster;
use crate::common::ports::Ports;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation, scratch};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

const TOPIC: &str = "delayed-marker";

/// A call that was sent before its connection broke, and has not arrived yet.
struct Held {
    call: Vec<u8>,
    node: TcpStream,
    /// One message for each piece that the node sends on that connection.
    responses: mpsc::Receiver<()>,
}

/// Forwards connections to a node. Once armed, it holds back the next call that names [`TOPIC`].
struct Relay {
    address: String,
    is_armed: Arc<AtomicBool>,
    held: mpsc::Receiver<Held>,
}

impl Relay {
    fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let (is_armed, (hold, held)) = (Arc::new(AtomicBool::new(false)), mpsc::sync_channel(16));
        let armed = Arc::clone(&is_armed);
        std::thread::spawn(move || {
            for caller in listener.incoming().flatten() {
                let Ok(node) = TcpStream::connect(&target) else { continue };
                let (armed, hold) = (Arc::clone(&armed), hold.clone());
                std::thread::spawn(move || forward(caller, node, &armed, &hold));
            }
        });
        Self { address, is_armed, held }
    }
}

fn forward(
    mut caller: TcpStream,
    mut node: TcpStream,
    is_armed: &AtomicBool,
    hold: &mpsc::SyncSender<Held>,
) {
    let (responded, responses) = mpsc::sync_channel(1);
    let [mut from, mut to] = [&node, &caller].map(|stream| {
        stream.set_nodelay(true).expect("a socket");
        stream.try_clone().expect("a descriptor")
    });
    std::thread::spawn(move || {
        let mut piece = [0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut piece) {
            // Either receiver may be gone.
            let _ = (to.write_all(&piece[..length]), responded.try_send(()));
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    let mut piece = [0; 1 << 16];
    while let Ok(length @ 1..) = caller.read(&mut piece) {
        let call = &piece[..length];
        let is_marker = call.windows(TOPIC.len()).any(|window| window == TOPIC.as_bytes());
        if is_marker && is_armed.swap(false, Ordering::SeqCst) {
            caller.shutdown(Shutdown::Both).expect("connected");
            hold.send(Held { call: call.to_vec(), node, responses }).expect("the test waits");
            return;
        }
        if node.write_all(call).is_err() {
            break;
        }
    }
    let _ = node.shutdown(Shutdown::Both);
}

#[test]
#[ignore = "tests/tier long"]
fn a_delayed_marker_does_not_end_the_next_transaction_of_a_version_1_producer() {
    let dir = scratch("marker-");
    let settings = [
        "--set=transaction.state.log.replication.factor=1",
        "--set=transaction.state.log.num.partitions=4",
        "--set=broker.session.timeout.ms=30000",
    ];
    let mut settings = settings.map(str::to_owned).to_vec();
    let first = Node::in_dir(&dir.path().join("1")).flags(settings.clone()).start(&["init"]);
    let (location, ports) = (NodeLocation::loopback(&dir.path().join("2")), Ports::reserve());
    let [_, rpc, _] = ports.addresses(&location.ip);
    let relay = Relay::to(rpc);
    settings.push(format!("--advertise-rpc={}", relay.address));
    let join = ["join", "--seed", first.ready().rpc.as_str()];
    let second = Node::at(location).ports(ports).flags(settings).start(&join);
    let mut cluster = Cluster::of(vec![first, second]);
    create(&mut cluster, TOPIC, &[2], "");
    let mut ids = (0..100).map(|number| format!("id-{number}"));
    let id = ids.find(|id| coordinator_of(&cluster, 1, id) == 1).expect("an id on node 1");
    let mut producer = Transactional::start(&cluster, &id);

    producer.write(&cluster, TOPIC, "key", Some("committed"));
    relay.is_armed.store(true, Ordering::SeqCst);
    producer.end(&cluster, true);
    let mut held = relay.held.recv_timeout(LIMIT).expect("a marker call");
    producer.write(&cluster, TOPIC, "key", Some("aborted"));
    held.responses.try_iter().for_each(drop);
    held.node.write_all(&held.call).expect("the old connection is open");
    held.responses.recv_timeout(LIMIT).expect("the delayed call is served");
    producer.end(&cluster, false);

    producer.write(&cluster, TOPIC, "key", Some("last"));
    producer.end(&cluster, true);
    let read = eventually("the last transaction", || {
        Some(committed(&cluster, TOPIC)).filter(|read| read.ends_with("last\n"))
    });
    assert_eq!(read, "committed\nlast\n");
}

// CI has this in `write_caching_commits_a_marker_only_once_the_isr_has_flushed_it` and
// `write_caching_loses_no_committed_marker`.
#[test]
#[ignore = "tests/tier long"]
fn soak_with_write_caching_all_replicas_sync_a_marker_at_once() {
    // A periodic flush must not come to the rescue.
    let rare = "--set=log.flush.offset.checkpoint.interval.ms=3600000";
    let mut cluster =
        Cluster::start_with(3, &[rare, "--set=transaction.state.log.num.partitions=1"]);
    cluster.output("cluster config set write.caching=true");
    create(&mut cluster, "cached", &[1, 2, 3], "");
    let mut producer = Transactional::start(&cluster, "id");
    for (value, commit) in [("aborted", false), ("committed", true)] {
        producer.write(&cluster, "cached", "key", Some(value));
        producer.end(&cluster, commit);
    }
    eventually("the commit", || (committed(&cluster, "cached") == "committed\n").then_some(()));
    assert_eq!(cluster.view().expect("a view")[&("cached".to_owned(), 0)].isr.len(), 3);
}
