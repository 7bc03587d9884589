//! Purlin's own client as the client of a load: idempotent, with `acks=all`, unless the plan says otherwise.

use super::{Client, Plan, READ_STALL_LIMIT, Reading, Shared, Watch, note, send_by_plan, value_of};
use crate::cluster::block_on;
use purlin_base::types::Offset;
use purlin_client_core::consumer::Batch;
use purlin_client_core::producer::Acks;
use purlin_client_core::{
    Address, Admin, Cluster, ClusterOptions, Consumer, ConsumerOptions, Producer, ProducerOptions,
    ProducerRecord, StartAt,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) const CLIENT: Client = Client { produce, follow, read_all };

/// Short, so that a stalled node does not hold a request long after a failover.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a short time")
}

/// Connects to the nodes at `HOST:PORT,…`.
pub async fn connect(bootstrap: &str, request_timeout: Duration) -> Arc<Cluster> {
    let options = ClusterOptions {
        bootstrap: Address::parse_list(bootstrap).expect("addresses"),
        reach_timeout_ms: 30_000,
        request_timeout_ms: millis(request_timeout),
        retry_backoff_ms: 20,
        ..ClusterOptions::default()
    };
    Cluster::connect(options).await.expect("a node responds")
}

fn produce(bootstrap: &str, shared: &Arc<Shared>, plan: &Plan) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let is_safe = !plan.settings.iter().any(|(key, value)| key == "acks" && value == "1");
    let options = ProducerOptions {
        acks: if is_safe { Acks::All } else { Acks::Leader },
        idempotence: is_safe,
        request_timeout_ms: millis(REQUEST_TIMEOUT),
        ..Default::default()
    };
    let cluster = runtime.block_on(connect(bootstrap, REQUEST_TIMEOUT));
    let producer = runtime.block_on(Producer::start(cluster, options)).expect("a producer");
    let topic: Arc<str> = plan.topic.as_str().into();
    let mut in_flight = JoinSet::new();
    send_by_plan(shared, plan, |partition, id, index| {
        let mut record = ProducerRecord::new(Arc::clone(&topic), value_of(id, plan.value_bytes));
        record.partition = Some(partition);
        let delivery = runtime.block_on(producer.send(record)).expect("the record is accepted");
        let shared = Arc::clone(shared);
        let resolve = async move {
            let offset = delivery.wait().await.map(|stored| stored.offset.0);
            shared.resolve(index, offset.map_err(|error| error.to_string()));
        };
        in_flight.spawn_on(resolve, runtime.handle());
        while in_flight.try_join_next().is_some() {}
    });
    if !shared.abandon.load(Ordering::SeqCst) {
        // Records still in flight after this are indeterminate in the history.
        let _ = runtime
            .block_on(async { timeout(Duration::from_secs(60), in_flight.join_all()).await });
    }
}

async fn consumer(cluster: Arc<Cluster>, topic: &str, partitions: &[i32]) -> Consumer {
    let options = ConsumerOptions { fetch_wait_ms_max: 100, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster, options);
    consumer.assign(topic, partitions, StartAt::Offset(Offset(0))).await.expect("assigned");
    consumer
}

fn take(reading: &mut Reading, batch: Batch) {
    for record in batch {
        let record = record.expect("an intact record");
        note(reading, record.partition, record.offset.0, &record.value.expect("a value"));
    }
}

/// Reads a topic from offset 0 to the current high watermarks.
pub fn read_all(bootstrap: &str, topic: &str, partitions: i32) -> Reading {
    let partitions: Vec<i32> = (0..partitions).collect();
    block_on(async {
        let cluster = connect(bootstrap, READ_STALL_LIMIT).await;
        let mut consumer = consumer(Arc::clone(&cluster), topic, &partitions).await;
        let ends = Admin::new(cluster).find_offsets(topic, &partitions, StartAt::Latest).await;
        for (partition, end) in ends.expect("high watermarks") {
            consumer.stop_at(topic, partition, end);
        }
        let mut reading = Reading { reader: "the end".to_owned(), ..Reading::default() };
        while !consumer.is_finished() {
            let next = timeout(READ_STALL_LIMIT, consumer.next()).await.expect("reading stalled");
            if let Some(batch) = next.expect("the topic is readable") {
                take(&mut reading, batch);
            }
        }
        reading
    })
}

/// Tails a topic from offset 0.
pub fn follow(bootstrap: &str, topic: &str, partitions: i32) -> Watch<Reading> {
    let (bootstrap, topic) = (bootstrap.to_owned(), topic.to_owned());
    let partitions: Vec<i32> = (0..partitions).collect();
    let poll = Duration::from_millis(100);
    Watch::start(move |stop| {
        block_on(async {
            let cluster = connect(&bootstrap, REQUEST_TIMEOUT).await;
            let mut consumer = consumer(cluster, &topic, &partitions).await;
            let mut reading = Reading { reader: "the follower".to_owned(), ..Reading::default() };
            while !stop.load(Ordering::SeqCst) {
                match timeout(poll, consumer.next()).await {
                    Ok(Ok(Some(batch))) => take(&mut reading, batch),
                    // Nodes are down; the records come later.
                    Ok(_) => tokio::time::sleep(poll).await,
                    Err(_) => {}
                }
            }
            reading
        })
    })
}
