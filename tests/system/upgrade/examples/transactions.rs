//! Copies `greetings` to `shouts` in upper case, each record exactly once.
//!
//! `cargo run --example transactions -- [HOST:PORT,…]`

use purlin::client::consumer::Batch;
use purlin::client::group::Next;
use purlin::client::{
    Address, Cluster, ClusterOptions, GroupConsumer, GroupOptions, ProducerRecord,
    TransactionError, TransactionOptions, TransactionalProducer,
};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args().nth(1);
    let bootstrap = Address::parse_list(bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
    let cluster = Cluster::connect(ClusterOptions { bootstrap, ..Default::default() }).await?;
    // Each instance needs its own id, and keeps it across restarts.
    let mut options = TransactionOptions::new("shouter-1");
    options.producer.create_topics = true;
    let mut producer = TransactionalProducer::init(cluster.clone(), options).await?;
    let options = GroupOptions {
        group: "shouters".into(),
        topics: vec!["greetings".into()],
        // Offsets are committed by the transactions only.
        commit_interval_ms: None,
        exit_at_end: true,
        ..Default::default()
    };
    let mut consumer = GroupConsumer::join(cluster, options).await?;
    loop {
        match consumer.next().await? {
            Next::Records(batch) => match transform(batch, &consumer, &mut producer).await {
                Ok(()) => consumer.done(),
                Err(TransactionError::Abortable(error)) => {
                    eprintln!("trying again: {error}");
                    producer.abort().await?;
                    consumer.rewind();
                }
                // After a restart, the committed offsets say where to resume.
                Err(error) => return Err(error.into()),
            },
            // A transaction that spans several batches would be committed here.
            Next::Revoking => {}
            Next::End => break,
        }
    }
    consumer.close().await?;
    Ok(())
}

/// Commits the output of a batch together with the offset after it.
async fn transform(
    batch: Batch,
    consumer: &GroupConsumer,
    producer: &mut TransactionalProducer,
) -> Result<(), TransactionError> {
    producer.begin().await?;
    for record in batch {
        let value = record.map_err(TransactionError::Fatal)?.value.unwrap_or_default();
        producer.send(ProducerRecord::new("shouts".into(), value.to_ascii_uppercase())).await?;
    }
    let offsets = consumer.offsets().map_err(TransactionError::Abortable)?;
    producer.send_offsets(&offsets).await?;
    producer.commit().await
}
