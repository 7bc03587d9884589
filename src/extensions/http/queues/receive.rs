//! `POST /v1/queues/GROUP/receive`.

use super::line::{Line, Target};
use super::named::{self, Newest};
use super::take::{Locks, Take, TakeLimits};
use super::{describe, group_of, refusal};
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

/// Stored bytes that a request asks for, per job and in all. Its first batch may be larger.
const JOB_BYTES: usize = 128 << 10;
const FETCH_BYTES_MAX: usize = 1 << 20;

/// A response of this size gets no further job.
const RESPONSE_BYTES_FULL: usize = 8 << 20;

/// How long failures are retried, if `wait` is shorter.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How long a request may last beyond `wait`.
const OVERTIME_MAX: Duration = Duration::from_secs(20);

/// How long a request that has already locked jobs waits for more from another leader.
const TOP_UP_MAX: Duration = Duration::from_secs(1);

struct Receiver<'a> {
    call: &'a Call,
    session: &'a Session,
    group: &'a str,
    topic: &'a str,
    limit: usize,
    rights: [(Operation, Resource<'a>); 2],
}

/// At least one job, and the memory for them.
struct Found {
    takes: Vec<Take>,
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
    consumer.map_or(Ok(()), named::check)?;
    let rights =
        [(Operation::Read, Resource::group(group)), (Operation::Read, Resource::topic(topic))];
    call.caller().check(&rights)?;
    // The server notices a disconnect only after the body.
    if !matches!(call.body().await?.trim_ascii(), b"" | b"{}") {
        return Err(Error::bad_request("receive takes no body; put the parameters in the URL"));
    }
    if call.host().topic(topic).is_none() {
        call.host().catch_up().await?;
    }
    let session = call.session().await?;
    let receiver = Receiver { call: &call, session: &session, group, topic, limit, rights };
    let Some(name) = consumer else { return receiver.serve(wait, decodes).await };
    let node = coordinator(&session, group, COORDINATOR_WAIT).await?;
    if node != call.host().node_id() {
        return call.forward(node, Bytes::new()).await;
    }
    tokio::select! {
        biased;
        error = Newest::claim(&call, group, topic, name).superseded() => Err(error),
        result = receiver.serve(wait, decodes) => result,
    }
}

impl Receiver<'_> {
    async fn serve(&self, wait: Duration, decodes: bool) -> Result<Response, Error> {
        let found = timeout(wait + OVERTIME_MAX, self.find(wait)).await;
        match found.map_err(|_| Error::unavailable("the queue did not respond in time"))?? {
            Some(found) => {
                let renderer = Renderer::new(decodes.then(|| self.session.registry.clone()));
                Box::pin(respond(self.call, &renderer, found)).await
            }
            None => Ok(json(r#"{"records":[]}"#)),
        }
    }

    async fn find(&self, wait: Duration) -> Result<Option<Found>, Error> {
        let began = Instant::now();
        let mut backoff = self.session.cluster.backoff();
        let mut target = None;
        let mut has_queried_all = false;
        loop {
            let queries_all = target.is_none();
            match Box::pin(self.take(target.take())).await {
                Ok(Some(found)) => return Ok(Some(found)),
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
                // After a failure here, the next take asks all leaders, and reports it.
                target = tokio::select! {
                    ready = timeout_at(began + wait, self.wait()) => ready.ok().flatten(),
                    error = self.call.caller().ended(&self.rights) => return Err(error),
                };
                self.call.caller().check(&self.rights)?;
            }
            if target.is_none() && has_queried_all && began.elapsed() >= wait {
                return Ok(None);
            }
        }
    }

    async fn wait(&self) -> Option<Target> {
        let (line, _) = self.line().await.ok()?;
        line.wait(self.call.host()).await.ok()?
    }

    /// The line of the topic's current incarnation, and all its leaders.
    async fn line(&self) -> Result<(Arc<Line>, Vec<Target>), ClientError> {
        let host = self.call.host();
        let topic = describe(host, &self.session.cluster, self.topic).await?;
        let source =
            Source { group: self.group.into(), topic: self.topic.into(), topic_id: topic.id };
        Ok((
            Line::of(self.session, source, host.node_id()),
            by_leader(&topic).into_iter().collect(),
        ))
    }

    /// Takes from one leader, or from each in turn. A failure counts only if no leader has a job.
    async fn take(&self, only: Option<Target>) -> Result<Option<Found>, Error> {
        let (line, all) = self.line().await?;
        line.membership.keep().await.map_err(refusal)?;
        let mut targets = only.map_or(all, |target| vec![target]);
        let first = (rng::positive_i32() as usize).checked_rem(targets.len()).unwrap_or(0);
        targets.rotate_left(first);
        let bytes_max = (self.limit * JOB_BYTES).min(FETCH_BYTES_MAX);
        let bytes_max = bytes_max.min(self.call.port().memory().output_bytes_max());
        let permit = line.admit_taker().await?;
        let mut memory = Reservation::new(Arc::clone(self.call.port().memory()), bytes_max);
        memory.hold().await?;
        let nodes = Vec::from_iter(targets.iter().map(|(node, _)| *node));
        let throttle = || nodes.iter().map(|node| line.leaders.throttle(*node)).max();
        let earlier_throttle = throttle();
        targets.retain(|(node, _)| line.leaders.throttle(*node).is_zero());
        let mut limits = TakeLimits { jobs_max: self.limit, bytes_max, is_first: true };
        let mut takes = Vec::new();
        let mut failure = None;
        while let Some(target) =
            targets.pop().filter(|_| limits.jobs_max > 0 && limits.bytes_max > 0)
        {
            let limit = if limits.is_first { Duration::MAX } else { TOP_UP_MAX };
            let taking =
                Take::run(self.call.port(), &line, Arc::clone(&permit), target.clone(), limits);
            let mut take = match timeout(limit, taking).await {
                Ok(Ok(take)) => take,
                Ok(Err(error)) => {
                    failure = Some(error);
                    continue;
                }
                Err(_) => break,
            };
            take.unpack(&mut memory).await?;
            failure = take.error.take().or(failure);
            if take.jobs.is_empty() {
                targets.extend(take.has_gaps.then_some(target));
                continue;
            }
            // A leader delivers jobs that keep failing on their own. Adding another leader's jobs
            // would undo that.
            if take.jobs.iter().any(|job| job.deliveries > 2) {
                targets.clear();
            }
            limits = TakeLimits {
                jobs_max: limits.jobs_max.saturating_sub(take.jobs.len()),
                bytes_max: limits.bytes_max.saturating_sub(take.bytes()),
                is_first: false,
            };
            takes.push(take);
        }
        if let Some(error) = &failure {
            line.membership.note(error);
            let _ = timeout(TOP_UP_MAX, self.session.cluster.refresh(Some(&[self.topic]))).await;
        }
        if !takes.is_empty() {
            line.note_jobs();
            return Ok(Some(Found { takes, memory }));
        }
        let throttle = throttle().max(earlier_throttle).unwrap_or_default();
        match failure {
            Some(error) => Err(refusal(error)),
            None if throttle.is_zero() => Ok(None),
            None => Err(Error::busy("the caller's quota is used up").retry_after(throttle)),
        }
    }
}

async fn respond(call: &Call, renderer: &Renderer, found: Found) -> Result<Response, Error> {
    let Found { mut takes, memory } = found;
    let mut body = br#"{"records":["#.to_vec();
    for Take { jobs, locks, .. } in &mut takes {
        let mut count = 0;
        while let Some(job) = jobs.get(count).filter(|_| body.len() < RESPONSE_BYTES_FULL) {
            renderer.write(job.record.clone(), &mut body).await?;
            let receipt = locks.receipt(&job.record).text();
            let deliveries = job.deliveries;
            // Reopens the record's object.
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
    let locks: Vec<_> = takes.into_iter().map(|take| take.locks.retain(&take.jobs)).collect();
    let mut response = json(call.port().memory().hold_output(lease, body.into()));
    Delivery::attach(&mut response, move || locks.into_iter().for_each(Locks::hand_out));
    Ok(response)
}
