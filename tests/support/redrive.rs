//! What an interrupted redrive leaves behind.

use crate::cluster::block_on;
use crate::load::native;
use crate::msg;
use crate::wire::{Client, eventually, idempotent};
use bytes::Bytes;
use purlin_base::types::Offset;
use purlin_client_core::{TransactionOptions, TransactionalProducer};
use std::time::Duration;

/// On a single broker, stores the intent to write these letters of `dlq.TOPIC` at `end`. Returns
/// the run's batch of any length.
pub fn announce(
    broker: &str,
    group: &str,
    topic: &str,
    end: i64,
    letters: &str,
) -> impl Fn(usize) -> Bytes + use<> {
    let init = async || {
        let cluster = native::connect(broker, Duration::from_secs(30)).await;
        let options = TransactionOptions::new(format!("purlin-redrive-{group}"));
        TransactionalProducer::init(cluster, options).await.expect("a producer").producer_id()
    };
    let [_, (id, epoch)] = [(); 2].map(|()| block_on(init()));
    let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
        committed_offset: Offset(0),
        committed_metadata: Some(format!("{topic} 0 {id} {epoch} {end} {letters}").into())
    })];
    let name = format!("dlq.{topic}").into();
    let intent = msg!(offset_commit::OffsetCommitRequest {
        group_id: format!("purlin-redriving-{group}").into(),
        topics: vec![msg!(offset_commit::OffsetCommitTopic { name, partitions })]
    });
    let mut client = Client::connect(broker.parse().expect("an address"));
    eventually(|| client.call(&intent, 8).topics[0].partitions[0].error_code.is_ok().then_some(()));
    move |count| idempotent(id, epoch.0, 0, count)
}
