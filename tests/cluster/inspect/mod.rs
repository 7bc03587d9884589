//! `purlin top`, `client list`, `cluster slow` and `cluster events`, on real nodes. The test of a
//! slow disk needs root, and is in `tests/system/privileged/power_loss/slow_requests.rs`.

mod incident;
mod live;
mod memory;
mod missing;
mod rights;
mod rows;

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::direct::{self, Direct, PRODUCE_VERSION};
use crate::common::shell::Output;
use crate::common::wait::{LIMIT, eventually};
use crate::common::wire::now;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use serde_json::Value;

/// A client id with an escape code, a line feed, markup and a change of direction.
const HOSTILE_ID: &str = "\u{1b}[2J\nforged<b>\u{202e}";
/// How terminals and logs show [`HOSTILE_ID`].
const HOSTILE_ID_SHOWN: &str = r"\u{1b}[2J\nforged<b>\u{202e}";

/// Connects to the leader of a partition, with this client id.
fn client_of(cluster: &Cluster, topic: &str, partition: i32, client_id: &str) -> Direct {
    let leader = cluster.view().unwrap()[&(topic.to_owned(), partition)].leader;
    let (_, address) = cluster.clients().into_iter().find(|(id, _)| Some(*id) == leader).unwrap();
    let mut client = Direct::connect(&address, LIMIT).unwrap();
    client.set_client_id(client_id);
    client
}

/// A request with one batch of `count` records of 1 kB. `key` gives the key of each.
fn batch(
    topic: &str,
    partition: i32,
    count: usize,
    key: impl Fn(usize) -> Option<String>,
) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::None);
    for index in 0..count {
        batch.append(now(), key(index).as_deref().map(str::as_bytes), Some(&[b'x'; 1_000]), &[]);
    }
    let mut request = direct::produce(topic, partition, "", 30_000);
    request.topic_data[0].partition_data[0].records = Some(batch.build());
    request
}

/// Sends `request` until it is accepted, and returns the delay that a quota imposed, in ms.
fn write(client: &mut Direct, request: &ProduceRequest) -> i32 {
    eventually("an accepted write", || {
        let response = client.call(request, PRODUCE_VERSION).unwrap();
        let code = response.responses[0].partition_responses[0].error_code;
        assert!(code.is_ok() || code.is_retriable(), "{code:?}");
        code.is_ok().then_some(response.throttle_time_ms)
    })
}

/// Writes 1,000 records to `partition`, nine in ten with the key `tenant-7`, and 50 with distinct
/// keys to each of the topic's other three partitions.
fn write_hot_key(cluster: &Cluster, topic: &str, partition: i32) {
    for index in 0..4 {
        let is_hot = index == partition;
        let key = |n: usize| {
            Some(if is_hot && !n.is_multiple_of(10) {
                "tenant-7".to_owned()
            } else {
                n.to_string()
            })
        };
        let mut client = client_of(cluster, topic, index, "keyed");
        for _ in 0..if is_hot { 20 } else { 1 } {
            write(&mut client, &batch(topic, index, 50, key));
        }
    }
}

/// Runs a command that may fail, given as words separated by spaces.
fn attempt(bootstrap: &str, line: &str) -> Output {
    finish(&mut purlin_at(bootstrap, &Vec::from_iter(line.split(' '))))
}

fn json_of(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output.all()))
}

/// The values of `field` in an array of objects, as text.
fn column(rows: &Value, field: &str) -> Vec<String> {
    let text = |row: &Value| row[field].as_str().map_or(row[field].to_string(), str::to_owned);
    rows.as_array().unwrap_or_else(|| panic!("no array: {rows}")).iter().map(text).collect()
}
