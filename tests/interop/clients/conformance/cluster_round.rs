//! Every client on three nodes: it writes through one of them, its neighbour reads through
//! another, and the third is killed while all of them write.

use super::clients::{CLIENTS, CODECS, Client, Setup, TOPIC_LIMIT, consumer, offsets};
use super::round::{
    Content, compare_with_input, compare_with_reference, create, for_every, topic_of, write_inputs,
};
use crate::common::cluster::Cluster;
use crate::common::data;
use crate::common::wait::Wait;
use crate::common::{now_ms, scratch, setting};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The codec that a client writes here: each another one.
fn codec_of(client: Client) -> &'static str {
    let index = CLIENTS.iter().position(|known| *known == client).expect("one of them");
    CODECS[index]
}

/// Idempotent producers: nothing is lost, nothing is there twice, and the order is kept.
pub fn every_client_goes_on_while_a_node_is_killed() {
    let count = setting("PURLIN_CONFORMANCE_RECORDS", 40_000);
    let count = usize::try_from(count).expect("fits");
    let seed = crate::seed::get(20_261_122);
    println!("PURLIN_TEST_SEED={seed} PURLIN_CONFORMANCE_RECORDS={count}");
    for client in CLIENTS {
        client.install().unwrap_or_else(|error| panic!("{} can't be had: {error}", client.name()));
    }
    let mut cluster = Cluster::start(3);
    let folder = scratch("inputs-");
    let records = data::access_log(seed, count, now_ms());
    write_inputs(folder.path(), &records);
    let topics: Vec<String> =
        CLIENTS.iter().map(|client| topic_of(*client, codec_of(*client))).collect();
    create(cluster.nodes()[1].bootstrap(), &topics, PARTITIONS, 3);
    cluster.wait_in_sync(TIMEOUT);

    let (writing, reading) =
        (cluster.nodes()[0].bootstrap().to_owned(), cluster.nodes()[1].bootstrap().to_owned());
    let setup = |bootstrap| Setup { bootstrap, records: &records, folder: folder.path() };
    // Clocks of client and test are the same; a second of grace is for rounding.
    let from = now_ms() - 1000;
    let failed = write_and_kill(&mut cluster, &setup(&writing), &reading, &topics);
    assert!(failed.is_empty(), "writers failed:\n{}\n{}", failed.join("\n"), cluster.logs());
    cluster.wait_in_sync(TIMEOUT);
    let failed = compare(&setup(&reading), (from, now_ms() + 1000));
    assert!(failed.is_empty(), "not what was sent:\n{}\n{}", failed.join("\n"), cluster.logs());
    cluster.assert_alive();
}

/// Lets everybody write; kills the third node in the middle, and starts it again.
fn write_and_kill(
    cluster: &mut Cluster,
    setup: &Setup<'_>,
    looking: &str,
    topics: &[String],
) -> Vec<String> {
    let wanted = i64::try_from(setup.records.len() * topics.len()).expect("fits");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writers = scope.spawn(|| {
            let failed = for_every(&CLIENTS, |client| {
                let topic = topic_of(client, codec_of(client));
                let written = client.write(setup, &topic, codec_of(client));
                let report = |error| format!("{} cannot write: {error}", client.name());
                written.map_err(report).err().into_iter().collect()
            });
            done.store(true, Ordering::Release);
            failed
        });
        let count = Wait::up_to(TOPIC_LIMIT).every_ms(50).last(
            || written(looking, topics),
            |count| *count >= wanted / 10 || done.load(Ordering::Acquire),
        );
        cluster.nodes_mut()[2].kill_nine();
        assert!(!done.load(Ordering::Acquire), "all was written before the node was killed");
        assert!(count >= wanted / 10, "only {count} records were written");
        println!("killed after {count} of {wanted} records");
        std::thread::sleep(Duration::from_secs(3));
        cluster.nodes_mut()[2].restart();
        writers.join().expect("the writers end")
    })
}

/// How many records the topics hold.
fn written(bootstrap: &str, topics: &[String]) -> i64 {
    let ends_of = |topic: &String| offsets(&consumer(bootstrap).ok()?, topic).ok();
    let ends = topics.iter().filter_map(ends_of).flatten();
    ends.map(|(_, _, high)| high).sum()
}

fn compare(setup: &Setup<'_>, span: (i64, i64)) -> Vec<String> {
    let contents: Mutex<BTreeMap<String, Content>> = Mutex::new(BTreeMap::new());
    let mut failed = for_every(&CLIENTS, |client| {
        match compare_with_input(setup, client, codec_of(client), span) {
            Ok(content) => {
                let topic = topic_of(client, codec_of(client));
                contents.lock().expect("whole").insert(topic, content);
                Vec::new()
            }
            Err(error) => vec![error],
        }
    });
    if !failed.is_empty() {
        return failed;
    }
    let contents = contents.into_inner().expect("whole");
    failed.extend(for_every(&CLIENTS, |reader| {
        let index = CLIENTS.iter().position(|client| *client == reader).expect("one of them");
        let neighbour = CLIENTS[(index + 1) % CLIENTS.len()];
        let topic = topic_of(neighbour, codec_of(neighbour));
        let fault = match reader.read(setup, &topic) {
            Ok(lines) => compare_with_reference(reader, &topic, &lines, &contents[&topic]),
            Err(error) => Some(format!("{topic}: {} cannot read it: {error}", reader.name())),
        };
        fault.into_iter().collect()
    }));
    failed
}
