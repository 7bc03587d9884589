//! librdkafka behind a relay that delays one whole request into the next transaction.

use crate::common::cluster::Cluster;
use crate::common::load::librdkafka::producer_config;
use crate::common::ports::Ports;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation, scratch};
use purlin_base::protocol::ApiKey;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

/// A request whose client has lost the connection, which is still open on the node's side.
struct Held {
    request: Vec<u8>,
    node: TcpStream,
    /// Gets a message for each response, and ends when the node closes the connection.
    responses: mpsc::Receiver<()>,
}

#[derive(Default)]
struct Orders {
    /// Hold the next request of this API.
    hold: Option<ApiKey>,
    held: Option<Held>,
    /// Deliver it just before the next request of this API.
    release_before: Option<ApiKey>,
    /// While set, new connections are closed at once from the hold on, and counted.
    refused: Option<usize>,
}

#[derive(Clone, Default)]
struct Relay(Arc<Mutex<Orders>>);

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    frame.resize(4 + u32::from_be_bytes(size) as usize, 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame)
}

impl Relay {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.0.lock().expect("not poisoned")
    }

    /// Returns its address.
    fn start(&self, target: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (address, relay) = (listener.local_addr().expect("bound").to_string(), self.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if let Orders { refused: Some(count), held: Some(_), .. } = &mut *relay.orders() {
                    *count += 1;
                    continue;
                }
                let (relay, target) = (relay.clone(), target.clone());
                std::thread::spawn(move || relay.forward(client, TcpStream::connect(target)?));
            }
        });
        address
    }

    fn forward(&self, mut client: TcpStream, mut node: TcpStream) -> io::Result<()> {
        let (mut from, mut to) = (node.try_clone()?, client.try_clone()?);
        let (responded, responses) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            while let Ok(response) = read_frame(&mut from) {
                // Either receiver may be gone.
                let _ = (responded.try_send(()), to.write_all(&response));
            }
            to.shutdown(Shutdown::Both)
        });
        while let Ok(request) = read_frame(&mut client) {
            let is_this = |api: &mut ApiKey| request[4..6] == api.to_i16().to_be_bytes();
            let mut orders = self.orders();
            if orders.hold.take_if(is_this).is_some() {
                orders.held = Some(Held { request, node, responses });
                return client.shutdown(Shutdown::Both);
            }
            if orders.release_before.take_if(is_this).is_some() {
                let mut held = orders.held.take().expect("a held request");
                held.responses.try_iter().for_each(drop);
                held.node.write_all(&held.request)?;
                let outcome = held.responses.recv_timeout(LIMIT);
                assert_ne!(outcome, Err(mpsc::RecvTimeoutError::Timeout));
            }
            drop(orders);
            node.write_all(&request)?;
        }
        node.shutdown(Shutdown::Both)
    }
}

/// One node, which clients reach through the relay, and a producer with default retries.
struct Scene {
    producer: ThreadedProducer<DefaultProducerContext>,
    relay: Relay,
    cluster: Cluster,
    _dir: tempfile::TempDir,
}

impl Scene {
    fn new() -> Self {
        let (dir, ports, relay) = (scratch("late-"), Ports::reserve(), Relay::default());
        let location = NodeLocation::loopback(&dir.path().join("data"));
        let [kafka, ..] = ports.addresses(&location.ip);
        let address = relay.start(kafka);
        let flags = vec![format!("--advertise={address}")];
        let cluster =
            Cluster::of(vec![Node::at(location).ports(ports).flags(flags).start(&["init"])]);
        cluster.output("topic create t -p 1");
        let mut config = producer_config(&address);
        config.set("transactional.id", "id").set("transaction.timeout.ms", "120000");
        // While the relay refuses connections, a new bootstrap would drop the one to the coordinator too.
        config.set("metadata.recovery.strategy", "none");
        let producer: ThreadedProducer<_> = config.create().expect("a producer");
        producer.init_transactions(LIMIT).expect("InitProducerId");
        producer.begin_transaction().expect("begun");
        Self { producer, relay, cluster, _dir: dir }
    }

    fn send(&self, value: &str) {
        self.producer.send(BaseRecord::<(), _>::to("t").payload(value)).expect("queued");
    }

    fn write(&self, value: &str) {
        self.send(value);
        self.producer.flush(LIMIT).expect("flushed");
    }

    /// Ends the transaction, and begins the next.
    fn end(&self, commit: bool) {
        match commit {
            true => self.producer.commit_transaction(LIMIT).expect("committed"),
            false => self.producer.abort_transaction(LIMIT).expect("aborted"),
        }
        self.producer.begin_transaction().expect("begun");
    }

    /// Aborts a transaction whose only Produce in flight is held, before that can be retried.
    fn abort_with_a_write_in_flight(&self, value: &str) {
        *self.relay.orders() =
            Orders { hold: Some(ApiKey::Produce), refused: Some(0), ..Orders::default() };
        self.send(value);
        eventually("a reconnect", || self.relay.orders().refused.filter(|count| *count > 0));
        self.end(false);
        self.relay.orders().refused = None;
    }

    /// Commits a last record, and returns all that `read_committed` consumers get before it.
    fn read(&self) -> String {
        self.write("last");
        self.end(true);
        assert!(self.relay.orders().held.is_none(), "the request was never delivered");
        let consume = "consume t --offset earliest -e --isolation-level read_committed";
        eventually("the last transaction", || {
            self.cluster.output(consume).strip_suffix("last\n").map(str::to_owned)
        })
    }
}

#[test]
fn a_late_copy_of_an_aborted_first_batch_is_never_read() {
    let scene = Scene::new();
    scene.relay.orders().hold = Some(ApiKey::Produce);
    scene.write("aborted");
    scene.end(false);
    scene.relay.orders().release_before = Some(ApiKey::Produce);
    assert_eq!(scene.read(), "");
}

#[test]
fn a_late_batch_that_was_never_retried_is_never_read() {
    let scene = Scene::new();
    scene.abort_with_a_write_in_flight("aborted");
    scene.relay.orders().release_before = Some(ApiKey::Produce);
    assert_eq!(scene.read(), "");
}

#[test]
fn a_transaction_that_a_late_batch_has_joined_cannot_commit() {
    let scene = Scene::new();
    scene.write("aborted");
    scene.abort_with_a_write_in_flight("aborted too");
    scene.relay.orders().release_before = Some(ApiKey::Produce);
    scene.write("joined");
    scene.producer.commit_transaction(LIMIT).expect_err("it must be aborted");
    scene.end(false);
    assert_eq!(scene.read(), "");
}

// CI has this in `a_late_end_or_add_closes_its_connection_and_changes_nothing`.
#[test]
fn soak_a_late_end_does_not_tear_the_next_transaction() {
    for commit in [false, true] {
        let scene = Scene::new();
        scene.write("first");
        scene.relay.orders().hold = Some(ApiKey::EndTxn);
        scene.end(commit);
        scene.write("half");
        scene.relay.orders().release_before = Some(ApiKey::Produce);
        scene.write("other half");
        scene.end(!commit);
        assert_eq!(scene.read(), if commit { "first\n" } else { "half\nother half\n" });
    }
}
