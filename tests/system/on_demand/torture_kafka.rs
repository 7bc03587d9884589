//! The same power loss under Purlin and under Apache Kafka: three nodes with their default settings, each on a
//! disk that forgets what was not synced, the same clients, the same judge. With ext4 above the disk, as a machine
//! has it, the kernel writes back what nobody syncs, after a while. Without it, only what was synced is kept.
//!
//! Not part of `cargo test`: it is about somebody else's software. `tests/tier kafka-power-loss` prints what was
//! lost; `PURLIN_POWER_ROUNDS` and `PURLIN_RATE` change it. The machine should have nothing else to do: a JVM
//! that starts late is no finding.

use crate::common::node::spawn;
use crate::common::shell::{Guard, run_well};
use crate::common::wait::Wait;
use crate::common::{Node as PurlinNode, scratch, setting, tools};
use purlin_base::env::shutdown;
use purlin_client_core::{Address, Security};
use purlin_torture::disk::{FileSystem, PowerCut, PowerDisk};
use purlin_torture::history::{self, Action, Kind, Op, Step};
use purlin_torture::{Anomaly, Bounds, Options, Target, Workload, report, run};
use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const CLUSTER: &str = "cGxhbmtzLWFuZC1iZWFtcw";

/// Of the log of a node that does not come back.
const LINES_SHOWN: usize = 20;

/// How long all nodes may take to be there again.
const BOOT_MAX: Duration = Duration::from_secs(60);

/// Between two cuts. Linux writes back by itself what is older than half a minute.
const UP: Duration = Duration::from_secs(45);

/// What nobody waits for: the load ends after the last cut.
const LOAD_MAX: Duration = Duration::from_secs(3_600);

/// Each case needs the whole machine.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

#[derive(Debug, Clone, Copy)]
enum Broker {
    Purlin,
    /// With these lines in its properties.
    Kafka(&'static str),
}

struct Node {
    start: Command,
    port: u16,
    log: PathBuf,
    process: Option<Guard>,
}

fn free_ports(count: usize) -> Vec<u16> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port")).collect();
    listeners.iter().map(|one| one.local_addr().expect("its address").port()).collect()
}

/// Kafka's defaults, but for what three nodes and three replicas take.
fn properties(id: usize, ports: &[u16], controllers: &[u16], data: &Path) -> String {
    let voters: Vec<String> =
        (1..).zip(controllers).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
    format!(
        "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={}\n\
         listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         default.replication.factor=3\nlog.dirs={}\n",
        voters.join(","),
        ports[id - 1],
        controllers[id - 1],
        data.display()
    )
}

/// Formats a Kafka node, and returns the command that starts it.
fn kafka(file: &Path, properties: &str) -> Command {
    let jars = tools::kafka_jars().unwrap_or_else(|error| panic!("{error}"));
    std::fs::write(file, properties).expect("written");
    let mut format = Command::new("java");
    format.args(["-cp", &jars, "kafka.tools.StorageTool", "format", "-t", CLUSTER, "-c"]);
    run_well(format.arg(file), BOOT_MAX).unwrap_or_else(|error| panic!("{error}"));
    let mut java = Command::new("java");
    java.args(["-Xmx512m", "-Dlog4j2.level=INFO", "-cp", &jars, "kafka.Kafka"]).arg(file);
    java
}

impl Node {
    fn launch(&mut self) {
        self.process = Some(spawn(&mut self.start, &self.log));
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.0.kill().expect("it can be killed");
            process.0.wait().expect("it can be waited for");
        }
    }

    fn is_there(&self) -> bool {
        TcpStream::connect(("127.0.0.1", self.port)).is_ok()
    }
}

fn wait_for_all(nodes: &[Node]) -> Option<Duration> {
    let begun = Instant::now();
    let are_up = || nodes.iter().all(Node::is_there).then(|| begun.elapsed());
    Wait::up_to(BOOT_MAX).every_ms(200).last(are_up, Option::is_some)
}

/// What was written when the machine was set up is on disk long before the power goes.
fn settle(data: &Path) {
    let files =
        std::fs::read_dir(data).expect("a directory").map(|entry| entry.expect("an entry").path());
    for path in files.chain([data.to_owned(), data.parent().expect("the disk").to_owned()]) {
        std::fs::File::open(&path).and_then(|file| file.sync_all()).expect("synced");
    }
}

/// The end of what the nodes say that did not come back.
fn show_missing(nodes: &[Node]) {
    for node in nodes.iter().filter(|node| !node.is_there()) {
        let log = std::fs::read_to_string(&node.log).unwrap_or_default();
        let last: Vec<&str> = log.lines().rev().take(LINES_SHOWN).collect();
        println!("{}:", node.log.display());
        last.iter().rev().for_each(|line| println!("  {line}"));
    }
}

/// How many records were acknowledged, and how many of those the last reader of everything did not get.
fn count_lost(ops: &[Op]) -> (usize, usize) {
    let succeeded = || ops.iter().filter(|op| op.kind == Kind::Ok);
    let reads_all = |op: &&Op| matches!(&op.action, Action::Assign(assign) if assign.from_start);
    let reader = succeeded().rfind(reads_all).expect("everything was read back").process;
    let sent = succeeded().flat_map(Op::steps).filter_map(Step::sent);
    let mut missing: BTreeSet<_> = sent.map(|(key, value, _)| (key, value)).collect();
    let acknowledged = missing.len();
    for step in ops.iter().filter(|op| op.process == reader).flat_map(Op::steps) {
        let Step::Poll(seen) = step else { continue };
        for (key, records) in seen {
            for (_, value) in records {
                missing.remove(&(*key, *value));
            }
        }
    }
    (acknowledged, missing.len())
}

/// Starts three nodes, cuts their power under load, and returns the lost records if all could be read back.
fn cut_power(broker: Broker, above: Option<FileSystem>) -> Option<usize> {
    let _alone = ONE_AT_A_TIME.lock();
    let folder = scratch("kafka-power-");
    let below = |name: &str, id: usize| {
        let path = folder.path().join(format!("{name}-{id}"));
        std::fs::create_dir(&path).expect("made");
        path
    };
    let ports = free_ports(3 * NODES);
    let (ports, others) = ports.split_at(NODES);
    let (controllers, admins) = others.split_at(NODES);
    let mut disks = Vec::new();
    let mut nodes = Vec::new();
    for id in 1..=NODES {
        let mut disk = PowerDisk::mount(&below("store", id), &below("disk", id)).expect("mounted");
        let mut root = disk.path().to_owned();
        if let Some(kind) = above {
            root = below("above", id);
            disk.format(kind, &root).expect("formatted");
        }
        let data = root.join("data");
        let log = folder.path().join(format!("{id}.log"));
        let port = ports[id - 1];
        nodes.push(match broker {
            Broker::Kafka(more) => {
                let file = folder.path().join(format!("{id}.properties"));
                let start = kafka(&file, &(properties(id, ports, controllers, &data) + more));
                settle(&data);
                Node { start, port, log, process: None }
            }
            Broker::Purlin => {
                let own = [port, controllers[id - 1], admins[id - 1]]
                    .map(|port| format!("127.0.0.1:{port}"));
                let own = own.each_ref().map(String::as_str);
                let command = |how: &[&str]| PurlinNode::in_dir(&data).command_at(own, how);
                let seed = format!("127.0.0.1:{}", controllers[0]);
                let how = if id == 1 { vec!["init"] } else { vec!["join", "--seed", &seed] };
                let process = Some(spawn(&mut command(&how), &log));
                Node { start: command(&["start"]), port, log, process }
            }
        });
        disks.push(disk);
    }
    nodes.iter_mut().filter(|node| node.process.is_none()).for_each(Node::launch);
    wait_for_all(&nodes).expect("three nodes start");
    std::thread::sleep(Duration::from_secs(5));

    let rounds = setting("PURLIN_POWER_ROUNDS", 3);
    let addresses = ports.iter().map(|port| Address::new("127.0.0.1", *port)).collect();
    let options = Options {
        target: Target::External(addresses),
        binary: None,
        security: Security::default(),
        is_secure: false,
        is_tiered: false,
        is_mirrored: false,
        workloads: vec![Workload::Queue],
        has_txn: false,
        has_pipelined: false,
        has_state: false,
        has_share: false,
        has_http: false,
        proxy: None,
        faults: Vec::new(),
        fault_targets: Vec::new(),
        scenarios: Vec::new(),
        routine: None,
        time: LOAD_MAX,
        interval: Duration::from_secs(1),
        rate: setting("PURLIN_RATE", 1_000),
        clients: 8,
        librdkafka: false,
        seed: crate::seed::get(1),
        folder: folder.path().join("results"),
        repeat_command_line: "tests/tier kafka-power-loss".to_owned(),
        bounds: Bounds::default(),
    };
    let (trigger, stop) = shutdown::channel();
    let load = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        let mut progress = |step: &str| println!("{step}");
        let checked = runtime.expect("a runtime").block_on(run(&options, stop, &mut progress));
        checked.map(|(results, _)| results)
    });
    for round in 1..=rounds {
        std::thread::sleep(UP);
        nodes.iter_mut().for_each(Node::kill);
        for disk in &mut disks {
            disk.power_cycle(PowerCut::Everything).expect("cut and mounted again");
        }
        nodes.iter_mut().for_each(Node::launch);
        match wait_for_all(&nodes) {
            Some(took) => {
                println!("power cut {round}: there again after {:.1} s", took.as_secs_f64())
            }
            None => {
                println!("power cut {round}: not all nodes came back within {BOOT_MAX:?}");
                show_missing(&nodes);
            }
        }
    }
    trigger.begin();
    let results = load.join().expect("the load ends");
    nodes.iter_mut().for_each(Node::kill);
    let results = results.map_err(|error| println!("the run could not be judged: {error}")).ok()?;
    println!("{}", report::summary(&results));
    if results.unchecked.contains(&Anomaly::LostWrite) {
        return None;
    }
    let file = std::fs::File::open(folder.path().join("results/history.jsonl")).expect("a history");
    let ops = history::parse(std::io::BufReader::new(file)).expect("a whole history");
    let (acknowledged, lost) = count_lost(&ops);
    println!("{broker:?} on {above:?}: {lost} of {acknowledged} acknowledged records were lost");
    Some(lost)
}

#[test]
fn purlin_on_ext4() {
    assert_eq!(cut_power(Broker::Purlin, Some(FileSystem::Ext4)), Some(0));
}

#[test]
fn apache_kafka_on_ext4() {
    cut_power(Broker::Kafka(""), Some(FileSystem::Ext4));
}

#[test]
fn apache_kafka_that_syncs_on_ext4() {
    cut_power(Broker::Kafka("log.flush.interval.messages=1\n"), Some(FileSystem::Ext4));
}

#[test]
fn apache_kafka_on_a_disk_that_keeps_only_what_was_synced() {
    cut_power(Broker::Kafka(""), None);
}
