//! DescribeProducers: the producers that this node's replica of a partition remembers (KIP-664).

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{errors, topics};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use purlin_base::types::{Offset, PartitionIndex, TopicName};
use purlin_coordinator::roles::Role;
use purlin_metadata::Image;
use purlin_replication::partition::Error;
use purlin_storage::ActiveProducer;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let roles = request.topics.iter().flat_map(|topic| {
        topic.partition_indexes.iter().map(|index| Role::by_name(&topic.name, *index))
    });
    // This waits if the node is about to become the leader of any of these partitions.
    broker.context.roles().hold(roles).await;
    let image = broker.context.metadata.image();
    let topics = request.topics.into_iter().map(|topic| {
        let rows =
            topic.partition_indexes.iter().map(|index| row(broker, &image, &topic.name, *index));
        TopicResponse { partitions: rows.collect(), name: topic.name.clone(), ..Default::default() }
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}

fn row(broker: &Broker, image: &Image, name: &str, index: PartitionIndex) -> PartitionResponse {
    match producers(broker, image, name, index) {
        Ok(producers) => PartitionResponse {
            partition_index: index,
            active_producers: producers.into_iter().map(state).collect(),
            ..Default::default()
        },
        Err(error_code) => {
            PartitionResponse { partition_index: index, error_code, ..Default::default() }
        }
    }
}

fn producers(
    broker: &Broker,
    image: &Image,
    name: &str,
    index: PartitionIndex,
) -> Result<Vec<ActiveProducer>, ErrorCode> {
    TopicName::new(name).map_err(|_| ErrorCode::InvalidTopicException)?;
    let partition = topics::local_replica_by_name(&broker.context, image, name, index)?;
    match partition.producers() {
        // A follower answers from its own log, because `kafka-transactions --broker-id` asks
        // followers too, to find a replica that differs.
        Err(Error::NotLeader) => {
            partition.inspect_log(|log| Some(log.producers())).ok_or(ErrorCode::NotLeaderOrFollower)
        }
        result => result.map_err(|error| errors::partition_code(&error)),
    }
}

fn state(producer: ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: i32::from(producer.producer_epoch.0),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.unwrap_or(Offset::NONE),
        ..Default::default()
    }
}
