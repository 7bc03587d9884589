//! Sends the Kafka requests for HTTP reads, and limits how many readers of one session fetch at
//! once. A session is the Kafka client that one caller's requests share.

use super::Position;
use crate::Session;
use crate::leaders::LeaderConnections;
use futures::FutureExt as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochResponse;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId};
use purlin_client_core::Error;
use purlin_client_core::consumer::{Isolation, Slice};
use purlin_client_core::reader::{self, Response, TopicNaming};
use purlin_client_core::requests;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The most readers of one session that fetch at once. Each fetch has its own connection, so that a
/// slow read from object storage or a cold disk does not delay the others.
const FETCHES_MAX: usize = 8;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A position in one incarnation of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadPosition {
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: TopicId,
    pub(crate) at: Position,
}

/// A row, which is one partition's entry in a request: the position to read, and the leader epoch
/// that the leader must have.
pub(super) type FetchRow = (ReadPosition, LeaderEpoch);

impl ReadPosition {
    pub(super) fn refusal(&self, code: ErrorCode) -> Error {
        Error::refused(format!("reading {}-{}", self.topic, self.at.partition), code, None)
    }
}

struct SessionFetchState {
    /// One permit for each of the `FETCHES_MAX` readers that may fetch at once.
    permits: Arc<Semaphore>,
    /// When the last request for metadata began, and its topics.
    last_refresh: tokio::sync::Mutex<(Instant, Vec<String>)>,
}

impl Default for SessionFetchState {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(FETCHES_MAX)),
            last_refresh: (Instant::now(), Vec::new()).into(),
        }
    }
}

pub(super) struct Fetcher {
    leaders: LeaderConnections,
    shared: Arc<SessionFetchState>,
}

impl Fetcher {
    pub(super) fn of(session: &Session) -> Self {
        Self { leaders: LeaderConnections::of(session), shared: session.state() }
    }

    /// How long the caller's quota forbids the next fetch.
    pub(super) fn throttle(&self) -> Duration {
        self.leaders.longest_throttle()
    }

    pub(super) async fn wait_for_quota(&self) {
        if !self.throttle().is_zero() {
            tokio::time::sleep(self.throttle()).await;
        }
    }

    /// A permit to fetch, if one is free and the caller's quota allows a fetch now.
    pub(super) fn try_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.shared.permits)
            .try_acquire_owned()
            .ok()
            .filter(|_| self.throttle().is_zero())
    }

    pub(super) async fn permit(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.shared.permits).acquire_owned().await;
        self.wait_for_quota().await;
        permit.expect("invariant: the semaphore is never closed")
    }

    /// Refreshes the topics' metadata. After a failover, all readers of a topic ask at once, and
    /// share one request.
    pub(super) async fn refresh(&self, topics: &[&str]) -> Result<(), Error> {
        let requested_at = Instant::now();
        let mut last = self.shared.last_refresh.lock().await;
        let (began, known) = &*last;
        if *began < requested_at || known != topics {
            let began = Instant::now();
            self.leaders.cluster().refresh(Some(topics)).boxed().await?;
            *last = (began, topics.iter().map(ToString::to_string).collect());
        }
        Ok(())
    }

    /// Fetches from `node`, and returns one result for each row. The first row with records gets at
    /// least a batch.
    pub(super) async fn fetch(
        &self,
        node: NodeId,
        rows: &[FetchRow],
        wait: Duration,
        bytes_max: usize,
    ) -> Result<Vec<Result<Slice, Error>>, Error> {
        let fetch_rows = rows.iter().map(|(ReadPosition { topic, topic_id, at }, epoch)| {
            (&**topic, *topic_id, reader::fetch_row(at.partition, *epoch, at.offset, bytes_max))
        });
        let mut request = reader::fetch_request(fetch_rows, wait.as_millis() as i32, 1, bytes_max);
        request.isolation_level = Isolation::ReadCommitted.to_i8();
        let connection = self.leaders.borrow(Some(node)).await?;
        let mut response =
            connection.begin(&request, wait + RESPONSE_TIMEOUT, i16::MAX)?.wait().boxed();
        // Once the response is overdue, `unless_gone` also checks with other brokers whether the
        // leader is gone, and then gives up on it.
        let response = match timeout(wait, &mut response).await {
            Ok(response) => response?,
            Err(_) => {
                self.leaders.cluster().unless_gone(&connection, Vec::new, response).boxed().await?
            }
        };
        self.leaders.end_fetch(Some(node), connection, response.throttle_time_ms);
        requests::check(response.error_code, "reading")?;
        // If several rows name one partition, the first of them should get its records.
        // `into_partitions` gives them to the last matching key, so the keys are reversed.
        let keys = rows.iter().enumerate().rev().map(|(row_index, (position, _))| {
            (&*position.topic, position.topic_id, position.at.partition, row_index)
        });
        let mut data_by_row = vec![None; rows.len()];
        for (row_index, data) in Response::new(response, TopicNaming::ById).into_partitions(keys) {
            data_by_row[row_index] = Some(data);
        }
        let slices = rows.iter().zip(data_by_row).map(|((position, _), data)| match data {
            Some(data) => Slice::new(Arc::clone(&position.topic), position.at.offset, data),
            None => Err(position.refusal(ErrorCode::LeaderNotAvailable)),
        });
        Ok(slices.collect())
    }

    /// For each row, where its log was truncated, if that was below its position (KIP-320). Only
    /// positions from an earlier leader epoch need a request.
    pub(super) async fn truncations(
        &self,
        node: NodeId,
        rows: &[FetchRow],
    ) -> Result<Vec<Result<Option<Offset>, Error>>, Error> {
        let is_older =
            |(position, epoch): &FetchRow| reader::needs_validation(position.at.epoch, *epoch);
        let mut topics = Vec::new();
        for (position, epoch) in rows.iter().filter(|row| is_older(row)) {
            let row = reader::epoch_row(position.at.partition, *epoch, position.at.epoch);
            topics.push((&*position.topic, vec![row]));
        }
        let request = reader::epoch_end_request(topics);
        let mut response = OffsetForLeaderEpochResponse::default();
        if !request.topics.is_empty() {
            let connection = self.leaders.borrow(Some(node)).await?;
            response = connection.begin(&request, RESPONSE_TIMEOUT, i16::MAX)?.wait().await?;
            self.leaders.return_connection(Some(node), connection);
        }
        let check = |position: &ReadPosition| {
            reader::epoch_ends(&response)
                .find(|&(topic, index, _)| {
                    *topic == *position.topic && index == position.at.partition
                })
                .map_or(Err(ErrorCode::LeaderNotAvailable), |(_, _, end)| end)
                .map(|end| end.truncation_below(position.at.offset))
                .map_err(|code| position.refusal(code))
        };
        Ok(rows.iter().map(|row| if is_older(row) { check(&row.0) } else { Ok(None) }).collect())
    }
}
