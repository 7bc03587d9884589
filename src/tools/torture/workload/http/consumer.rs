//! A torture client that consumes through the v2 API of Confluent's REST Proxy, with automatic
//! commits. An instance is that API's server-side consumer. This client also makes the writes to
//! its topic, so that it controls when records arrive.
//!
//! A node counts a response as delivered once it has written it, but the response may then be in a
//! proxy or a socket's buffer and never reach the client. Its records would be committed unread. So
//! this client keeps to uses in which no record may be lost:
//! - After a poll without a response, it never uses that instance again. The instance keeps its
//!   partitions for minutes, so the successor gets a new group, with the commits of the old one.
//! - It abandons a poll and keeps the instance only while there is nothing to read. The next
//!   record is written after a newer poll has begun.

use super::growing::{GrowingTopic, Progress, advance, rows};
use super::{Failure, back_off_after};
use crate::check::http::{Event, Offsets, Row};
use crate::check::injection;
use crate::workload::options::RETRY_BACKOFF;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::Offset;
use purlin_client_core::Admin;
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// This client's name in reports of failures and stalls.
const ROLE: &str = "v2 consumer";

/// How long an ordinary poll waits for records.
const POLL_MS: u64 = 300;

/// An abandoned poll would wait this long, unless a newer one ends it.
const ABANDONED_POLL_MS: u64 = 4_000;

/// How long a poll may take to reach its instance.
const POLL_ARRIVAL_TIME_MAX: Duration = Duration::from_millis(1_500);

/// How long the client tries to read all written records, before a poll that it will abandon.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct Consumer {
    /// The topic that is consumed, with the state that its clients share.
    run: Arc<GrowingTopic>,
    admin: Option<Admin>,
    rng: Seeded,
    /// The number of completed calls of `step`, which decides when a request is abandoned.
    steps: u64,
    /// The number in the current group's name. It rises with each change of group.
    group: u32,
    /// The URL path of the instance, once it has been created.
    instance: Option<String>,
    is_subscribed: bool,
    /// Whether the instance may count a response as delivered that never arrived.
    may_have_lost_response: bool,
    /// The offset after the last received record of each partition.
    received: Offsets,
    /// The group's committed offsets, as last read.
    committed: Offsets,
    /// Detects that the consumer has received nothing for too long after the run has ended.
    progress: Progress,
}

impl Consumer {
    pub(super) fn new(run: Arc<GrowingTopic>) -> Self {
        Self {
            rng: run.world.new_rng(run.world.new_process()),
            run,
            admin: None,
            steps: 0,
            group: 0,
            instance: None,
            is_subscribed: false,
            may_have_lost_response: false,
            received: Offsets::new(),
            committed: Offsets::new(),
            progress: Progress::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let run = self.run.clone();
        while !(run.world.is_over() && self.is_all_received_or_committed()) {
            if let Err(failure) = self.step().await {
                back_off_after(&run.world, ROLE, &failure).await;
            }
            if self.progress.is_stalled(&run.world, ROLE, &self.received) {
                break;
            }
        }
        // One more poll makes the node commit the last response. An error is ignored, because it
        // only leaves that commit unchecked.
        if self.instance.is_some() && !self.may_have_lost_response {
            let polled = self.poll(1).await;
            let _ = self.handle_poll(polled);
        }
        let _ = self.record_commits().await;
    }

    /// Whether every acknowledged record was received or committed. One that was committed without
    /// being delivered never arrives, and the checker reports it.
    fn is_all_received_or_committed(&self) -> bool {
        let mut next = self.received.clone();
        for (partition, committed) in &self.committed {
            let offset = next.entry(*partition).or_default();
            *offset = (*offset).max(*committed);
        }
        self.run.is_read(&next)
    }

    /// Polls once while it writes records, and at times abandons a request afterwards.
    async fn step(&mut self) -> Result<(), Failure> {
        if self.may_have_lost_response {
            self.change_group().await?;
        }
        if !self.is_subscribed {
            self.subscribe().await?;
        }
        let mut rng = Seeded::new(self.rng.below(u64::MAX));
        let (polled, ()) = tokio::join!(self.poll(POLL_MS), self.run.write(&mut rng));
        self.handle_poll(polled)?;
        self.record_commits().await?;
        // The two ways to abandon a request take turns, so that even a short run has both.
        self.steps += 1;
        match self.steps {
            step if step % 48 == 4 => self.abandon_response().await,
            step if step % 4 == 1 => self.abandon_poll().await,
            _ => {
                sleep(RETRY_BACKOFF).await;
                Ok(())
            }
        }
    }

    fn group_name(&self, number: u32) -> String {
        format!("{}-v2-{number}", self.run.world.name())
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Response, Failure> {
        let customize = |request: RequestBuilder| {
            request.header("Content-Type", "application/vnd.kafka.v2+json").body(body.to_string())
        };
        self.run.http.client.send(Method::POST, path, &customize).await
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        let instance = match self.instance.clone() {
            Some(instance) => instance,
            None => {
                let group = format!("consumers/{}", self.group_name(self.group));
                let settings = json!({ "auto.offset.reset": "earliest" });
                let text = self.post(&group, &settings).await?.text().await?;
                let reply = self.run.http.client.parse_body(&text)?;
                let name = reply["instance_id"].as_str().ok_or(Failure::Refused(200, text))?;
                self.instance.insert(format!("{group}/instances/{name}")).clone()
            }
        };
        let topics = json!({ "topics": [self.run.topic] });
        let result = self.post(&format!("{instance}/subscription"), &topics).await;
        self.is_subscribed = result.is_ok();
        result.map(drop).map_err(|failure| self.forget_if_gone(failure))
    }

    /// Forgets the instance if the failure says that it no longer exists, as happens when its
    /// coordinator moves. The next step creates another, which continues at the group's committed
    /// offsets.
    fn forget_if_gone(&mut self, failure: Failure) -> Failure {
        match failure {
            Failure::Refused(404, text) if text.contains("40403") => {
                (self.instance, self.is_subscribed) = (None, false);
                // `reached` records that the run has exercised this case.
                self.run.reached("v2 instance gone");
                Failure::Retriable(text)
            }
            failure => failure,
        }
    }

    /// Sends a poll, and returns once the head of its response has arrived.
    async fn open_poll(&self, wait_ms: u64) -> Result<Response, Failure> {
        let instance = self.instance.as_deref().unwrap_or_default();
        let path = format!("{instance}/records?timeout={wait_ms}");
        self.run.http.client.send(Method::GET, &path, &|request| request).await
    }

    async fn poll(&self, wait_ms: u64) -> Result<Vec<Row>, Failure> {
        let text = self.open_poll(wait_ms).await?.text().await?;
        let reply = self.run.http.client.parse_body(&text)?;
        let records = reply.as_array().ok_or(Failure::Refused(200, text))?;
        rows(records, |record| STANDARD.decode(record["value"].as_str()?).ok())
    }

    fn handle_poll(&mut self, polled: Result<Vec<Row>, Failure>) -> Result<(), Failure> {
        self.may_have_lost_response |= matches!(polled, Err(Failure::NoResponse(_)));
        let rows = polled.map_err(|failure| self.forget_if_gone(failure))?;
        if !rows.is_empty() {
            advance(&mut self.received, &rows);
            self.run.record_entry(&Event::Delivered(rows));
            self.progress = Progress::default();
        }
        Ok(())
    }

    async fn admin(&mut self) -> Result<&Admin, Failure> {
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => self.run.world.admin("torture-v2").await?,
        };
        Ok(self.admin.insert(admin))
    }

    /// Reads the group's commits, for the checker.
    async fn record_commits(&mut self) -> Result<(), Failure> {
        let group = self.group_name(self.group);
        let committed = commits_of(self.admin().await?, &group).await?;
        if committed != self.committed {
            self.run.record_entry(&Event::Committed(committed.clone()));
            self.committed = committed;
        }
        Ok(())
    }

    /// Abandons the instance, and continues in a new group that gets the old group's committed
    /// offsets.
    async fn change_group(&mut self) -> Result<(), Failure> {
        self.record_commits().await?;
        let topic = &self.run.topic;
        let offsets = self.committed.iter().map(|(at, next)| ((topic.clone(), *at), Offset(*next)));
        let offsets = offsets.collect_tree();
        let successor = self.group_name(self.group + 1);
        if !self.committed.is_empty() {
            self.admin().await?.commit(&successor, &offsets).await?;
        }
        self.group += 1;
        (self.instance, self.is_subscribed, self.may_have_lost_response) = (None, false, false);
        Ok(())
    }

    /// Hangs up once the head of a poll's response has arrived. The node must then not commit any
    /// record of that response.
    async fn abandon_response(&mut self) -> Result<(), Failure> {
        self.run.write(&mut self.rng).await;
        self.may_have_lost_response = true;
        self.open_poll(POLL_MS).await.map_err(|failure| self.forget_if_gone(failure))?;
        self.run.reached("v2 response cut");
        Ok(())
    }

    /// Polls until all acknowledged records are received, or `CATCH_UP_TIME_MAX` has passed.
    async fn catch_up(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        while !self.run.is_read(&self.received) && Instant::now() < deadline {
            let polled = self.poll(POLL_MS).await;
            self.handle_poll(polled)?;
        }
        self.record_commits().await
    }

    /// Hangs up during a poll, and polls the same instance again.
    async fn abandon_poll(&mut self) -> Result<(), Failure> {
        self.catch_up().await?;
        let is_behind = |committed: &Offsets| {
            self.received.iter().any(|(partition, next)| committed.get(partition) < Some(next))
        };
        let Some(admin) = &self.admin else { return Ok(()) };
        if !self.run.has_nothing_pending(&self.received) || !is_behind(&self.committed) {
            return Ok(());
        }
        // A poll commits the previous response, so waiting for that commit shows when the poll has
        // reached its instance.
        let arrival = async {
            let group = self.group_name(self.group);
            let deadline = Instant::now() + POLL_ARRIVAL_TIME_MAX;
            while Instant::now() < deadline {
                sleep(RETRY_BACKOFF / 4).await;
                if commits_of(admin, &group).await.is_ok_and(|committed| !is_behind(&committed)) {
                    return Ok(());
                }
            }
            Err(Failure::NoResponse("an abandoned poll may still arrive".to_owned()))
        };
        let ended = tokio::select! {
            polled = self.poll(ABANDONED_POLL_MS) => Some(polled),
            arrival = arrival => arrival.err().map(Err),
        };
        match ended {
            Some(polled) => self.handle_poll(polled),
            None => self.poll_after_abandoned().await,
        }
    }

    /// Sends a newer poll to the same instance, which must end the abandoned one.
    async fn poll_after_abandoned(&mut self) -> Result<(), Failure> {
        self.run.reached("v2 poll abandoned");
        let mut rng = Seeded::new(self.rng.below(u64::MAX));
        let polled = {
            let mut newer = std::pin::pin!(self.poll(1));
            match timeout(POLL_ARRIVAL_TIME_MAX, &mut newer).await {
                Ok(polled) => polled,
                // Without faults, the newer poll has arrived by now and is stuck behind the
                // abandoned one. Records are then written, to show whether the abandoned poll takes
                // them.
                Err(_) if !self.has_seen_faults() => {
                    tokio::join!(newer, self.run.write(&mut rng)).0
                }
                Err(_) => newer.await,
            }
        };
        // A node other than the instance's may have refused the newer poll, which then has not
        // ended the abandoned one. That poll could still take records that never reach this client.
        self.may_have_lost_response |= polled.is_err();
        self.handle_poll(polled)
    }

    fn has_seen_faults(&self) -> bool {
        self.run.world.recorder.with_ops(|ops| ops.iter().any(|op| injection(op).is_some()))
    }
}

async fn commits_of(admin: &Admin, group: &str) -> Result<Offsets, Failure> {
    let committed = admin.committed(group).await?.into_iter();
    Ok(committed.map(|((_, partition), commit)| (partition, commit.offset.0)).collect_tree())
}
