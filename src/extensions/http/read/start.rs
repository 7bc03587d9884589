//! Finds the topic and the offsets at which an HTTP read begins.

use super::fetcher::Fetcher;
use super::gone::GoneCause;
use super::{Position, ReadPosition};
use crate::{Caller, Error, Session};
use futures::FutureExt as _;
use futures::future::join_all;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use purlin_client_core::consumer::Isolation;
use purlin_client_core::consumer::Lookup;
use purlin_client_core::{Error as ClientError, StartAt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a lookup of offsets checks that its partitions still have a leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The topic's id and partition count. Fails if the topic or one of `partitions` does not exist.
/// The caller must have checked the user's access to the topic, because this does not.
pub(crate) async fn find_topic(
    caller: &Caller,
    topic: &str,
    partitions: &[i32],
) -> Result<(TopicId, usize), Error> {
    let host = caller.port().host();
    let find_in_metadata = || {
        let topic = topic.to_owned();
        let Some(topic_info) = host.topic(&topic) else {
            return Err(ClientError::UnknownTopic { topic, known: Vec::new() }.into());
        };
        let count = topic_info.partitions;
        match partitions.iter().find(|partition| !(0..count as i32).contains(partition)) {
            Some(&partition) => {
                Err(ClientError::UnknownPartition { topic, partition, count }.into())
            }
            None => Ok((topic_info.id, count)),
        }
    };
    if find_in_metadata().is_err() {
        host.catch_up().await?;
    }
    find_in_metadata()
}

/// An offset lookup through the session, which is the Kafka client that is kept for the caller.
fn lookup<'a>(session: &'a Session, topic: &'a str) -> Lookup<'a> {
    let isolation = Isolation::ReadCommitted;
    Lookup { cluster: &session.cluster, topic, isolation, accepts_read_only: true }
}

fn no_leader(topic: &str) -> Error {
    Error::unavailable(format!("a partition of '{topic}' has no leader that responds"))
}

/// The end of each partition's committed records. A read-only replica may answer in place of a
/// leader.
pub(super) async fn find_ends(
    session: &Session,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<i32, Offset>, Error> {
    let ends = timeout(LOOKUP_TIMEOUT, lookup(session, topic).ends(partitions).boxed()).await;
    let mut offsets = BTreeMap::new();
    for (partition, end) in ends.map_err(|_| no_leader(topic))?? {
        offsets.insert(partition, end.offset);
    }
    Ok(offsets)
}

/// Looks up where `start` is in each partition. For the last N records, use `find_last`.
pub(crate) async fn find_positions(
    session: &Session,
    topic: &Arc<str>,
    topic_id: TopicId,
    partitions: &[i32],
    start: StartAt,
) -> Result<Vec<ReadPosition>, Error> {
    let cluster = &*session.cluster;
    let offsets = async {
        if cluster.topic(topic).is_none_or(|known| known.id != topic_id) {
            Fetcher::of(session).refresh(&[topic]).await?;
        }
        lookup(session, topic).resolve(partitions, start).boxed().await
    };
    let offsets = timeout(LOOKUP_TIMEOUT, offsets).await.map_err(|_| no_leader(topic))?;
    let offsets = offsets.map_err(|error| match error {
        ClientError::OffsetOutOfRange { partition, asked, earliest, .. } if asked < earliest => {
            GoneCause::RecordsDeleted(earliest).error(topic, partition, asked)
        }
        ClientError::OffsetOutOfRange { .. } => Error::bad_request(error.to_string()),
        error => error.into(),
    })?;
    let read_position = |(partition, offset)| {
        let epoch = cluster.leader(topic, partition).map_or(LeaderEpoch::NONE, |(_, epoch)| epoch);
        ReadPosition {
            topic: Arc::clone(topic),
            topic_id,
            at: Position { partition, offset, epoch },
        }
    };
    Ok(offsets.into_iter().map(read_position).collect())
}

/// As [`find_positions`], in ascending order of partition. An unavailable partition causes no
/// error: its position gets `Offset::NONE`, to be looked up later.
pub(crate) async fn find_available_positions(
    session: &Session,
    topic: &Arc<str>,
    topic_id: TopicId,
    partitions: &[i32],
    start: StartAt,
) -> Result<Vec<ReadPosition>, Error> {
    let leader = |partition: &i32| {
        session
            .cluster
            .topic(topic)
            .filter(|metadata| metadata.id == topic_id)?
            .partition(*partition)?
            .leader
    };
    if partitions.iter().any(|partition| leader(partition).is_none()) {
        Fetcher::of(session).refresh(&[topic]).await?;
    }
    let mut read_positions = BTreeMap::new();
    let mut by_leader = BTreeMap::<_, Vec<i32>>::new();
    for &partition in partitions {
        let at = Position::new(partition, Offset::NONE);
        read_positions.insert(partition, ReadPosition { topic: Arc::clone(topic), topic_id, at });
        if let Some(node) = leader(&partition) {
            by_leader.entry(node).or_default().push(partition);
        }
    }
    let lookups = by_leader.into_values().map(|leader_partitions| async move {
        // The lookup is abandoned once one of its partitions has no leader, because it would
        // otherwise keep retrying until an election.
        let leaderless = async {
            while leader_partitions.iter().all(|partition| leader(partition).is_some()) {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            positions = find_positions(session, topic, topic_id, &leader_partitions, start).boxed() => positions,
            () = leaderless => Ok(Vec::new()),
        }
    });
    for positions in join_all(lookups).await {
        match positions {
            Ok(positions) => read_positions
                .extend(positions.into_iter().map(|start| (start.at.partition, start))),
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read_positions.into_values().collect())
}
