//! `POST /v1/queues/GROUP/receive`, which locks jobs and returns them. A job is a record of a share
//! group, and comes with a receipt by which the client later acknowledges it.
//!
//! `wait` is the request's parameter that says how long to wait for jobs. The *wait queue* is
//! shared by the requests that wait for jobs of one group and topic.

use super::acquisition::{AcquireLimits, Acquisition, Locks};
use super::named_consumers::{self, LatestReceive};
use super::wait_queue::{LeaderPartitions, WaitQueue};
use super::{describe, group_of, share_group_error};
use crate::coordinator::{COORDINATOR_WAIT, coordinator};
use crate::leaders::by_leader;
use crate::read::{Renderer, Reservation};
use crate::{Call, Error, Response, Session, json};
use axum::http::StatusCode;
use bytes::Bytes;
use purlin_admin_api::receipts::RECEIPTS_MAX;
use purlin_base::env::rng;
use purlin_client_core::Error as ClientError;
use purlin_client_core::receipts::Source;
use purlin_http_server::Delivery;
use purlin_security::access::{Operation, Resource};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The bytes that a request fetches for each job that it wants. Its first batch may be larger.
const FETCH_BYTES_PER_JOB: usize = 128 << 10;
/// The most bytes that a request fetches in total, unless its first batch is larger.
const FETCH_BYTES_MAX: usize = 1 << 20;

/// A response of this size gets no further job.
const RESPONSE_BYTES_SOFT_MAX: usize = 8 << 20;

/// How long failures are retried, if `wait` is shorter.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How long a request may last beyond `wait`.
const EXTRA_TIME_MAX: Duration = Duration::from_secs(20);

/// How long a request that has already locked jobs waits for more from another leader.
const FURTHER_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// One receive request, with its parsed parameters.
struct Receiver<'a> {
    call: &'a Call,
    session: &'a Session,
    group: &'a str,
    topic: &'a str,
    /// The most jobs to return.
    limit: usize,
    /// The permissions that the caller needs, which are checked again while it waits.
    rights: [(Operation, Resource<'a>); 2],
}

/// At least one job, and the memory for them. Each `Acquisition` has the jobs that one leader has
/// locked.
struct AcquiredJobs {
    acquisitions: Vec<Acquisition>,
    memory: Reservation,
}

pub(crate) async fn post(call: Call) -> Result<Response, Error> {
    let params = call.params(&["topic", "decode", "limit", "wait", "consumer"])?;
    let topic = params.text("topic")?.filter(|name| !name.is_empty());
    let topic =
        topic.ok_or_else(|| Error::bad_request("topic is missing; name the jobs' topic"))?;
    let limit = params.number("limit", 1..=RECEIPTS_MAX)?.unwrap_or(1);
    let group = group_of(&call)?;
    let wait = params.wait()?;
    let decodes = params.flag("decode")?;
    let consumer = params.text("consumer")?;
    consumer.map_or(Ok(()), named_consumers::check)?;
    let rights =
        [(Operation::Read, Resource::group(group)), (Operation::Read, Resource::topic(topic))];
    call.caller().check(&rights)?;
    // The body is read although it is unused, because the server notices that a client has
    // disconnected only once the body has been read.
    if !matches!(call.body().await?.trim_ascii(), b"" | b"{}") {
        return Err(Error::bad_request("receive takes no body; put the parameters in the URL"));
    }
    if call.host().topic(topic).is_none() {
        call.host().catch_up().await?;
    }
    let session = call.session().await?;
    let receiver = Receiver { call: &call, session: &session, group, topic, limit, rights };
    // The requests that give a name in `consumer` all run on the group's coordinator, so that a
    // newer one with that name can end the one before it. A proxy may keep a dead worker's request
    // open, and that request would lock jobs that nobody gets.
    let Some(name) = consumer else { return receiver.serve(wait, decodes).await };
    let node = coordinator(&session, group, COORDINATOR_WAIT).await?;
    if node != call.host().node_id() {
        return call.forward(node, Bytes::new()).await;
    }
    tokio::select! {
        biased;
        error = LatestReceive::claim(&call, group, topic, name).superseded() => Err(error),
        result = receiver.serve(wait, decodes) => result,
    }
}

impl Receiver<'_> {
    async fn serve(&self, wait: Duration, decodes: bool) -> Result<Response, Error> {
        let acquired = timeout(wait + EXTRA_TIME_MAX, self.acquire_with_retries(wait)).await;
        match acquired.map_err(|_| Error::unavailable("the queue did not respond in time"))?? {
            Some(acquired) => {
                let renderer = Renderer::new(decodes.then(|| self.session.registry.clone()));
                Box::pin(respond(self.call, &renderer, acquired)).await
            }
            None => Ok(json(r#"{"records":[]}"#)),
        }
    }

    /// Acquires jobs, and waits and retries as needed. Returns `None` if none came within `wait`.
    async fn acquire_with_retries(&self, wait: Duration) -> Result<Option<AcquiredJobs>, Error> {
        let began = Instant::now();
        let mut backoff = self.session.cluster.backoff();
        let mut target = None;
        let mut has_queried_all = false;
        loop {
            let queries_all = target.is_none();
            match Box::pin(self.acquire(target.take())).await {
                Ok(Some(acquired)) => return Ok(Some(acquired)),
                Ok(None) => has_queried_all |= queries_all,
                Err(error) => {
                    let is_outage = error.status() == StatusCode::SERVICE_UNAVAILABLE;
                    let limit = if is_outage { wait.max(RETRY_MAX) } else { wait };
                    if !error.is_retriable()
                        || began.elapsed() >= limit
                        || self.call.port().is_stopping()
                    {
                        return Err(error);
                    }
                    has_queried_all = false;
                    backoff.wait().await;
                }
            }
            if began.elapsed() < wait {
                // An error during the wait is dropped and leaves `target` empty. The next
                // acquisition then asks all leaders, and reports the error if it persists.
                target = tokio::select! {
                    ready = timeout_at(began + wait, self.wait_for_jobs()) => ready.ok().flatten(),
                    error = self.call.caller().ended(&self.rights) => return Err(error),
                };
                self.call.caller().check(&self.rights)?;
            }
            if target.is_none() && has_queried_all && began.elapsed() >= wait {
                return Ok(None);
            }
        }
    }

    /// Waits until a leader has jobs, and returns that leader. Returns `None` after an error.
    async fn wait_for_jobs(&self) -> Option<LeaderPartitions> {
        let (wait_queue, _) = self.wait_queue().await.ok()?;
        wait_queue.wait(self.call.host()).await.ok()?
    }

    /// The wait queue for the topic that has this name now, and all of that topic's leaders.
    async fn wait_queue(&self) -> Result<(Arc<WaitQueue>, Vec<LeaderPartitions>), ClientError> {
        let host = self.call.host();
        let topic = describe(host, &self.session.cluster, self.topic).await?;
        let source =
            Source { group: self.group.into(), topic: self.topic.into(), topic_id: topic.id };
        Ok((
            WaitQueue::of(self.session, source, host.node_id()),
            by_leader(&topic).into_iter().collect(),
        ))
    }

    /// Acquires jobs from `only_target`, or else from each leader in turn. A *target* is a leader
    /// with the partitions of the topic that it leads. A leader's error is returned only if no job
    /// was acquired.
    async fn acquire(
        &self,
        only_target: Option<LeaderPartitions>,
    ) -> Result<Option<AcquiredJobs>, Error> {
        let (wait_queue, all) = self.wait_queue().await?;
        wait_queue.membership.keep_alive().await.map_err(share_group_error)?;
        let mut targets = only_target.map_or(all, |target| vec![target]);
        let first = (rng::positive_i32() as usize).checked_rem(targets.len()).unwrap_or(0);
        targets.rotate_left(first);
        let bytes_max = (self.limit * FETCH_BYTES_PER_JOB).min(FETCH_BYTES_MAX);
        let bytes_max = bytes_max.min(self.call.port().memory().output_bytes_max());
        let permit = wait_queue.acquire_permit().await?;
        let mut memory = Reservation::new(Arc::clone(self.call.port().memory()), bytes_max);
        memory.reserve().await?;
        let nodes = Vec::from_iter(targets.iter().map(|(node, _)| *node));
        let throttle = || nodes.iter().map(|node| wait_queue.leaders.throttle(*node)).max();
        let earlier_throttle = throttle();
        targets.retain(|(node, _)| wait_queue.leaders.throttle(*node).is_zero());
        let mut limits = AcquireLimits { jobs_max: self.limit, bytes_max, is_first: true };
        let mut acquisitions = Vec::new();
        let mut failure = None;
        while let Some(target) =
            targets.pop().filter(|_| limits.jobs_max > 0 && limits.bytes_max > 0)
        {
            let limit = if limits.is_first { Duration::MAX } else { FURTHER_LEADER_TIMEOUT };
            let acquiring = Acquisition::run(
                self.call.port(),
                &wait_queue,
                Arc::clone(&permit),
                target.clone(),
                limits,
            );
            let mut acquisition = match timeout(limit, acquiring).await {
                Ok(Ok(acquisition)) => acquisition,
                Ok(Err(error)) => {
                    failure = Some(error);
                    continue;
                }
                Err(_) => break,
            };
            acquisition.unpack(&mut memory).await?;
            failure = acquisition.error.take().or(failure);
            if acquisition.jobs.is_empty() {
                targets.extend(acquisition.has_gaps.then_some(target));
                continue;
            }
            // No further leader is asked once a job has failed repeatedly. Its leader delivers such
            // a job alone, so that it cannot make other jobs fail with it.
            if acquisition.jobs.iter().any(|job| job.deliveries > 2) {
                targets.clear();
            }
            limits = AcquireLimits {
                jobs_max: limits.jobs_max.saturating_sub(acquisition.jobs.len()),
                bytes_max: limits.bytes_max.saturating_sub(acquisition.bytes()),
                is_first: false,
            };
            acquisitions.push(acquisition);
        }
        if let Some(error) = &failure {
            wait_queue.membership.handle_error(error);
            let _ =
                timeout(FURTHER_LEADER_TIMEOUT, self.session.cluster.refresh(Some(&[self.topic])))
                    .await;
        }
        if !acquisitions.is_empty() {
            wait_queue.reset_misses();
            return Ok(Some(AcquiredJobs { acquisitions, memory }));
        }
        let throttle = throttle().max(earlier_throttle).unwrap_or_default();
        match failure {
            Some(error) => Err(share_group_error(error)),
            None if throttle.is_zero() => Ok(None),
            None => Err(Error::busy("the caller's quota is used up").retry_after(throttle)),
        }
    }
}

/// Renders the jobs with their receipts. Those that do not fit in the response are left out.
async fn respond(
    call: &Call,
    renderer: &Renderer,
    acquired: AcquiredJobs,
) -> Result<Response, Error> {
    let AcquiredJobs { mut acquisitions, memory } = acquired;
    let mut body = br#"{"records":["#.to_vec();
    for Acquisition { jobs, locks, .. } in &mut acquisitions {
        let mut count = 0;
        while let Some(job) = jobs.get(count).filter(|_| body.len() < RESPONSE_BYTES_SOFT_MAX) {
            renderer.write(job.record.clone(), &mut body).await?;
            let receipt = locks.receipt(&job.record).text();
            let deliveries = job.deliveries;
            // The record's closing brace is removed, so that two more fields can be appended.
            body.pop();
            body.extend(format!(r#","receipt":"{receipt}","deliveries":{deliveries}}},"#).bytes());
            count += 1;
        }
        jobs.truncate(count);
    }
    body.pop();
    body.extend(b"]}");
    let held = memory.into_lease().filter(|lease| lease.bytes() >= body.len());
    let lease = match held {
        Some(lease) => lease,
        None => call.port().memory().for_response(body.len()).await?,
    };
    let locks: Vec<_> = acquisitions
        .into_iter()
        .map(|acquisition| acquisition.locks.retain(&acquisition.jobs))
        .collect();
    let mut response = json(call.port().memory().hold_output(lease, body.into()));
    Delivery::attach(&mut response, move || locks.into_iter().for_each(Locks::mark_delivered));
    Ok(response)
}
