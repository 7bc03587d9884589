//! AlterReplicaLogDirs: moves replicas between the data directories of this broker (KIP-113).
//!
//! A node has one data directory. So a move to that directory succeeds without any work, and any
//! other directory is unknown. `kafka-reassign-partitions` sends this when a plan names
//! directories.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use purlin_base::types::PartitionIndex;

use crate::kafka::topics;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let data_dir_path = broker.context.data_dir.to_string_lossy();
    let mut results = Vec::new();
    for dir in request.dirs {
        let is_local_dir = *dir.path == *data_dir_path;
        results.extend(dir.topics.into_iter().map(|topic| row(broker, topic, is_local_dir)));
    }
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}

fn row(
    broker: &Broker,
    topic: AlterReplicaLogDirTopic,
    is_local_dir: bool,
) -> AlterReplicaLogDirTopicResult {
    let partitions = topic.partitions.iter().map(|index| AlterReplicaLogDirPartitionResult {
        partition_index: *index,
        error_code: check_move(broker, &topic.name, *index, is_local_dir),
        ..Default::default()
    });
    AlterReplicaLogDirTopicResult {
        partitions: partitions.collect(),
        topic_name: topic.name.clone(),
        ..Default::default()
    }
}

fn check_move(broker: &Broker, name: &str, index: PartitionIndex, is_local_dir: bool) -> ErrorCode {
    if !is_local_dir {
        return ErrorCode::LogDirNotFound;
    }
    let image = broker.context.metadata.image();
    match topics::local_replica_by_name(&broker.context, &image, name, index) {
        Ok(_) => ErrorCode::None,
        // `kafka-reassign-partitions` also asks for replicas that do not exist yet, and repeats the
        // request if it gets this code.
        Err(_) => ErrorCode::ReplicaNotAvailable,
    }
}
