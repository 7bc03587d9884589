//! Workers of the torture workload `share` that consume a share group over HTTP. They acknowledge
//! at any node, repeat acknowledgements, stall and disconnect. A job is a record of the queue. The
//! node returns each job with a token, its receipt, which the worker presents to acknowledge the
//! job.

use super::QueueWorkload;
use crate::check::share::events::{Ack, Event, Job, RecordPosition, Session};
use crate::history::Process;
use crate::workload::http::{Failure, Http, back_off_after, record_wait};
use crate::workload::options::RETRY_BACKOFF;
use purlin_base::env::rng::Seeded;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The name under which these workers' waits and failures are recorded.
const ROLE: &str = "http worker";

struct Worker {
    /// The workload that this worker is part of.
    run: QueueWorkload,
    http: Arc<Http>,
    rng: Seeded,
    /// The id under which the history groups acquisitions and acknowledgements. Each response gets
    /// a new one, as it has its own receipts.
    session: Session,
}

/// A job that an HTTP worker has received, with its receipt.
struct Received {
    job: Job,
    /// How often the job has been delivered, as the node reports it.
    deliveries: i16,
    receipt: String,
    /// Whether the job is the original record, and not a copy resent from the dead-letter topic.
    is_original: bool,
}

impl QueueWorkload {
    pub(super) async fn work_over_http(self, http: Arc<Http>) {
        let Process::Client(process) = self.world.new_process() else { return };
        self.record(&Event::UsesReceipts(process));
        let world = self.world.clone();
        let rng = self.new_rng();
        let mut worker = Worker { run: self, http, rng, session: (process, 0) };
        let mut since = Instant::now();
        while !world.is_over() {
            match worker.receive().await {
                Ok(jobs) => {
                    record_wait(&world, ROLE, since);
                    if !jobs.is_empty() {
                        worker.work(&jobs).await;
                    }
                    since = Instant::now();
                }
                Err(failure) => back_off_after(&world, ROLE, &failure).await,
            }
        }
        record_wait(&world, ROLE, since);
    }
}

impl Worker {
    async fn receive(&mut self) -> Result<Vec<Received>, Failure> {
        let run = &self.run;
        let name = self.run.name();
        let limit = 1_usize << self.rng.below(5);
        let path = format!("queues/{name}/receive?topic={name}&limit={limit}&wait=250ms");
        let hangs_up_ms = if self.rng.chance(3) { self.rng.below(40) } else { 60_000 };
        let requested = run.now();
        let call = self.http.client.call(Method::POST, &path, &|request| request);
        let Ok(body) = timeout(Duration::from_millis(hangs_up_ms), call).await else {
            run.record_reached("http worker hung up");
            return Ok(Vec::new());
        };
        let body = body?;
        let received = run.now();
        let records = body["records"].as_array().filter(|all| all.len() <= limit);
        let all: Vec<Received> = records
            .and_then(|all| all.iter().map(|record| parse(run.queue.number, record)).collect())
            .ok_or_else(|| Failure::Refused(200, body.to_string()))?;
        if !all.is_empty() {
            self.session.1 += 1;
            let jobs = all.iter().map(|record| (record.job, record.deliveries)).collect();
            run.record(&Event::Acquired {
                session: self.session,
                node: -1,
                requested,
                received,
                jobs,
            });
        }
        Ok(all)
    }

    /// Pretends to process the jobs, with random stalls, and usually acknowledges them.
    async fn work(&mut self, jobs: &[Received]) {
        let lock = Duration::from_millis(self.run.queue.lock_ms);
        match self.rng.below(100) {
            0 => return,
            1 => sleep(lock + RETRY_BACKOFF).await,
            2..6 => {
                self.acknowledge(&Vec::from_iter(jobs.iter().map(|job| (job, Ack::Renew)))).await;
                sleep(lock / 4).await;
            }
            // This pause is long enough for a change of leader.
            6..16 => sleep(lock / 3).await,
            _ => sleep(Duration::from_millis(self.rng.below(40))).await,
        }
        let mut acks = Vec::new();
        for received_job in jobs {
            let by_chance = if self.rng.chance(6) { Ack::Release } else { Ack::Accept };
            acks.push((
                received_job,
                super::planned_failure_ack(received_job.job, received_job.is_original)
                    .unwrap_or(by_chance),
            ));
        }
        self.acknowledge(&acks).await;
        if self.rng.chance(10) {
            self.acknowledge(&acks).await;
        }
    }

    /// Sends the acknowledgements, with retries until there is a definite result or the run is
    /// over.
    async fn acknowledge(&self, acks: &[(&Received, Ack)]) {
        let run = &self.run;
        let session = self.session;
        let since = Instant::now();
        let mut lists: BTreeMap<Ack, Vec<&str>> = BTreeMap::new();
        for (received_job, ack) in acks {
            lists.entry(*ack).or_default().push(&received_job.receipt);
        }
        let path = format!("queues/{}/ack", run.name());
        let body = json!(lists).to_string();
        let recorded_acks =
            acks.iter().map(|(received_job, ack)| (received_job.job.0, *ack)).collect();
        run.record(&Event::Acknowledging { session, sent: run.now(), acks: recorded_acks });
        let response: Value = loop {
            match self
                .http
                .client
                .call(Method::POST, &path, &|request| request.body(body.clone()))
                .await
            {
                Ok(response) => break response,
                Err(Failure::Refused(409, text)) => {
                    break serde_json::from_str(&text).unwrap_or_default();
                }
                Err(failure) => back_off_after(&run.world, ROLE, &failure).await,
            }
            if run.world.is_over() {
                return record_wait(&run.world, ROLE, since);
            }
        };
        record_wait(&run.world, ROLE, since);
        let mut confirmed = Vec::new();
        let mut lost = Vec::new();
        let received = run.now();
        for (received_job, _) in acks {
            let is_lost = response["lost"]
                .as_array()
                .is_none_or(|all| all.iter().any(|receipt| *receipt == received_job.receipt));
            let list = if is_lost { &mut lost } else { &mut confirmed };
            list.push(received_job.job.0);
        }
        run.record_reached(if lost.is_empty() { "receipt acknowledged" } else { "receipt lost" });
        run.record(&Event::Acknowledged { session, received, confirmed, refused: Vec::new() });
        if !lost.is_empty() {
            run.record(&Event::Lost { session, received, jobs: lost });
        }
    }
}

fn parse(queue: u8, record: &Value) -> Option<Received> {
    let number = |value: &Value| value.as_str()?.parse::<u64>().ok();
    let at: RecordPosition =
        (queue, record["partition"].as_i64()?.try_into().ok()?, record["offset"].as_i64()?);
    Some(Received {
        job: (at, number(&record["value"]).unwrap_or_default(), number(&record["key"])),
        deliveries: record["deliveries"].as_i64()?.try_into().ok()?,
        receipt: record["receipt"].as_str()?.to_owned(),
        is_original: number(&record["headers"][0]["value"]) == record["timestamp"].as_u64(),
    })
}
