//! Writes ten keyed records to `greetings`, which the admin example creates.
//!
//! `cargo run --example producer -- [HOST:PORT,…]`

use purlin::client::{Address, Cluster, ClusterOptions, Producer, ProducerOptions, ProducerRecord};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args().nth(1);
    let bootstrap = Address::parse_list(bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
    let cluster = Cluster::connect(ClusterOptions { bootstrap, ..Default::default() }).await?;
    // The defaults are idempotence and `acks=all`.
    let producer = Producer::start(cluster, ProducerOptions::default()).await?;

    // Send all before waiting for any, so that they share batches.
    let mut deliveries = Vec::new();
    for number in 0..10 {
        let mut record = ProducerRecord::new("greetings".into(), format!("hello {number}"));
        record.key = Some(format!("user-{number}").into());
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        let stored = delivery.wait().await?;
        println!("partition {}, offset {}", stored.partition, stored.offset);
    }
    producer.close().await;
    Ok(())
}
