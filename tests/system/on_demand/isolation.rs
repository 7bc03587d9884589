//! A benchmark: the latency of a light client beside each noisy neighbour, and beside threads that
//! only use as much CPU as that neighbour did.

mod loads;

use crate::common::broker::{Broker, apache_kafka};
use crate::common::neighbours::{REGISTRY, backlog, connect, peak_mib, records, write};
use crate::common::wire::{Client, Topic, eventually};
use crate::common::{Node, scratch, setting};
use loads::{LOADS, Scene, Step};
use purlin_base::protocol::records::Compression;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const BUDGET_MIB: u64 = 512;
const TRIALS: usize = 3;
const INTERVAL: Duration = Duration::from_millis(10);

struct Measured {
    p99_ms: f64,
    sync_p99_ms: f64,
    errors: usize,
    busy_cores: f64,
    steps_per_second: f64,
}

fn busy_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/stat").unwrap();
    let ticks = Vec::from_iter(
        stat.split_whitespace().skip(1).take(7).map(|it| it.parse::<f64>().unwrap()),
    );
    (ticks.iter().sum::<f64>() - ticks[3] - ticks[4]) / 100.0
}

fn p99_ms(mut latencies: Vec<Duration>) -> f64 {
    latencies.sort();
    latencies[latencies.len() * 99 / 100].as_secs_f64() * 1000.0
}

/// What the disk alone takes for a small synced write, at the light client's rate.
fn sync_p99_ms(is_over: &AtomicBool) -> f64 {
    let folder = scratch("probe-");
    let file = std::fs::File::create(folder.path().join("probe")).unwrap();
    let began = Instant::now();
    let sync = |round: u32| {
        let due = began + round * INTERVAL + INTERVAL / 2;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()).unwrap();
        due.elapsed()
    };
    p99_ms((0..).take_while(|_| !is_over.load(Relaxed)).map(sync).collect())
}

fn median(mut trials: Vec<Measured>) -> Measured {
    trials.sort_by(|a, b| a.p99_ms.total_cmp(&b.p99_ms));
    Measured { errors: trials.iter().map(|it| it.errors).sum(), ..trials[trials.len() / 2] }
}

/// Writes a record and reads it back.
fn round_trip(client: &mut Client, topic: &Topic) -> bool {
    let row = client.produce(topic, records(Compression::Lz4, 1, &[b'x'; 100]));
    row.error_code.is_ok()
        && client.fetch(topic, row.base_offset.0).records.is_some_and(|it| !it.is_empty())
}

/// Repeats each step on a thread of its own beside the light client. A latency counts from when
/// the round trip was due.
fn measure(address: &str, topic: &Topic, steps: &mut [Step<'_>], done: &AtomicU64) -> Measured {
    let rounds = 100 * u32::try_from(setting("PURLIN_TEST_ISOLATION_SECONDS", 6)).unwrap();
    let (is_over, done_before) = (&AtomicBool::new(false), done.load(Relaxed));
    std::thread::scope(|scope| {
        for step in steps {
            scope.spawn(move || {
                while !is_over.load(Relaxed) {
                    step(done.fetch_add(1, Relaxed));
                }
            });
        }
        let probe = scope.spawn(|| sync_p99_ms(is_over));
        let light = scope.spawn(|| {
            let (mut client, began, busy) = (connect(address), Instant::now(), busy_seconds());
            let (mut latencies, mut errors) = (Vec::new(), 0);
            for due in (0..rounds).map(|round| began + round * INTERVAL) {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                errors += usize::from(!round_trip(&mut client, topic));
                latencies.push(due.elapsed());
                if began.elapsed() > rounds * INTERVAL {
                    break;
                }
            }

            let seconds = began.elapsed().as_secs_f64();
            Measured {
                p99_ms: p99_ms(latencies),
                sync_p99_ms: 0.0,
                errors,
                busy_cores: (busy_seconds() - busy) / seconds,
                steps_per_second: (done.load(Relaxed) - done_before) as f64 / seconds,
            }
        });
        let measured = light.join();
        is_over.store(true, Relaxed);
        Measured {
            sync_p99_ms: probe.join().unwrap(),
            ..measured.expect("the light client keeps its connection")
        }
    })
}

/// One thread for each core, which together keep `busy` cores busy.
fn spinners(busy: f64) -> Vec<Step<'static>> {
    const PERIOD: Duration = Duration::from_millis(37);
    let cores = std::thread::available_parallelism().unwrap().get();
    let spin = PERIOD.mul_f64((busy / cores as f64).clamp(0.0, 1.0));
    let step = move |_| {
        let began = Instant::now();
        while began.elapsed() < spin {}
        std::thread::sleep(PERIOD - spin);
    };
    (0..cores).map(|_| Box::new(step) as Step<'_>).collect()
}

/// Returns the light client's errors, and the broker's peak memory.
fn run(broker: &Broker) -> (usize, u64) {
    let (pid, admin) = match broker {
        Broker::Purlin(node) => (node.pid(), Some(node.ready().admin.as_str())),
        Broker::Kafka { process, .. } => (process.0.id(), None),
    };
    let (address, mut client) = (broker.bootstrap(), connect(broker.bootstrap()));
    let light = client.create_named("light", 1, &[]);
    eventually(|| {
        write(&mut client, &light, 0, &records(Compression::None, 1, b"x")).is_ok().then_some(())
    });
    let scene = Scene {
        address,
        admin,
        data: broker.data(),
        backlog: backlog(&mut client, loads::BACKLOG_BATCHES),
    };
    // Lets a Java machine compile its code.
    (0..5000).for_each(|_| assert!(round_trip(&mut client, &light)));
    rustix::fs::sync();
    let beside_spinners = |busy| measure(address, &light, &mut spinners(busy), &AtomicU64::new(0));
    let alone = median((0..TRIALS).map(|_| beside_spinners(0.0)).collect());
    println!("\nalone: p99 {:.1} ms", alone.p99_ms);
    println!(
        "| Neighbour | Its steps/s | Cores | p99, ms | Beside equal CPU, ms | Ratio | A bare sync, ms | Errors | Peak so far, MiB |"
    );
    let (only, mut errors) = (std::env::var("PURLIN_TEST_ISOLATION_ONLY").unwrap_or_default(), 0);
    for (name, load) in LOADS.iter().filter(|it| only.split(',').any(|part| it.0.contains(part))) {
        let Some(mut steps) = load(&scene) else { continue };
        let done = AtomicU64::new(0);
        let trial = |_| {
            let beside = measure(address, &light, &mut steps, &done);
            rustix::fs::sync();
            std::thread::sleep(Duration::from_secs(1));
            (beside_spinners(beside.busy_cores - alone.busy_cores), beside)
        };
        let (equal, beside) = (0..TRIALS).map(trial).unzip();
        let (equal, beside) = (median(equal), median(beside));
        errors += beside.errors + equal.errors;
        println!(
            "| {name} | {:.0} | {:.1} | {:.1} | {:.1} | {:.1} | {:.1} | {} | {} |",
            beside.steps_per_second,
            beside.busy_cores,
            beside.p99_ms,
            equal.p99_ms,
            beside.p99_ms / equal.p99_ms,
            beside.sync_p99_ms,
            beside.errors,
            peak_mib(pid),
        );
    }
    (errors, peak_mib(pid))
}

#[test]
fn purlin() {
    let node = Node::init(&[
        "--set",
        REGISTRY,
        "--set",
        &format!("purlin.memory.bytes={}", BUDGET_MIB << 20),
    ]);
    let (errors, peak) = run(&Broker::Purlin(node));
    assert!(errors == 0 && peak <= BUDGET_MIB, "{errors} errors, {peak} MiB");
}

#[test]
fn kafka() {
    assert_eq!(run(&apache_kafka()).0, 0, "latencies with errors do not compare");
}
