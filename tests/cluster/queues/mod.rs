//! The share consumer and its commands.

mod bucket;
mod commands;
mod consumer;
mod delays;
mod jobs;
mod redrive;
mod repair;
mod waiting;

use crate::common::cluster::Cluster;
use crate::common::load::native;
use crate::common::wait::Wait;
use purlin_client_core::{
    Producer, ProducerOptions, ProducerRecord, ShareConsumer, ShareOptions, ShareRecord,
};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes one record per value to partition 0, each with the key `k`.
async fn write(cluster: &Cluster, topic: &str, values: &[&str]) {
    write_to(cluster, topic, 0, values).await;
}

async fn write_to(cluster: &Cluster, topic: &str, partition: i32, values: &[&str]) {
    let client = native::connect(&cluster.bootstrap(), TIMEOUT).await;
    let producer = Producer::start(client, ProducerOptions::default()).await.expect("a producer");
    for value in values {
        let record = ProducerRecord::new(topic.into(), value.to_string());
        let record = ProducerRecord { partition: Some(partition), key: Some("k".into()), ..record };
        producer.send(record).await.expect("sent");
    }
    assert_eq!(producer.close().await.first_error, None);
}

/// Joins the group that has the name of its topic.
async fn join(cluster: &Cluster, name: &str) -> ShareConsumer {
    let client = native::connect(&cluster.bootstrap(), TIMEOUT).await;
    ShareConsumer::join(client, ShareOptions::new(name, vec![name.into()])).await.expect("joined")
}

async fn take(consumer: &mut ShareConsumer, count: usize) -> Vec<ShareRecord> {
    let (begun, mut records) = (Instant::now(), Vec::new());
    while records.len() < count {
        assert!(begun.elapsed() < TIMEOUT, "only {records:?}");
        records.extend(consumer.poll(Duration::from_millis(200)).await.expect("polled"));
    }
    assert_eq!(records.len(), count, "{records:?}");
    records
}

/// Each record's value and delivery count.
fn shown(records: &[ShareRecord]) -> Vec<String> {
    let show = |record: &ShareRecord| {
        let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        format!("{value}/{}", record.delivery_count)
    };
    records.iter().map(show).collect()
}

fn wait_for_lag(cluster: &Cluster, group: &str, lag: i64) {
    let deadline = Wait::up_to(TIMEOUT).every_ms(50).start();
    loop {
        let described = cluster.json(&format!("group describe {group}"));
        if described[0]["lag"] == lag {
            return;
        }
        deadline.pause(|| format!("{described}"));
    }
}

/// The rows of `group redrive`. It must fail exactly if it has left the letter of a job that is gone.
fn redrive_rows(cluster: &crate::common::cluster::Cluster, words: &str) -> serde_json::Value {
    use crate::common::commands::{finish, purlin_at};
    let line = format!("group redrive {words} -o json");
    let output =
        finish(&mut purlin_at(&cluster.bootstrap(), &Vec::from_iter(line.split_whitespace())));
    let rows: Vec<serde_json::Value> =
        serde_json::from_str(&output.text()).unwrap_or_else(|_| panic!("{}", output.all()));
    let is_accepted = words.contains("--dry-run") || words.contains("--discard-skipped");
    let is_complete = is_accepted || rows.iter().all(|row| row["missing"] == 0);
    assert_eq!(output.success, is_complete, "{}", output.all());
    rows.into()
}
