//! Posts records to several partitions, and retries at other nodes with the same `Idempotency-Key`.
//!
//! This is a client of a torture run. A `Key` identifies a partition, not a record key, and a
//! `Value` is a number that is written to it.

use super::client::abandon_some;
use super::{Failure, Http, back_off_after, record_wait};
use crate::check::REACHED;
use crate::history::{Action, Key, Kind, LogOffset, Step, Value};
use crate::workload::World;
use purlin_base::env::rng::Seeded;
use reqwest::Method;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The name under which this client's waits and failures are recorded.
const ROLE: &str = "HTTP writer";

const RECORDS_MAX: u64 = 4;

const PAUSE: Duration = Duration::from_millis(100);

/// How long a write is retried. Nodes remember an `Idempotency-Key` for far longer, so they must
/// recognise every retry.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The records of one request, all of one topic.
struct Post {
    records: Vec<(Key, Value)>,
    /// Whether it has an `Idempotency-Key`. Without one the client sends it only once.
    has_key: bool,
    /// When the request was first sent.
    begun: Instant,
}

impl Post {
    async fn send(&self, world: &World, http: &Http) -> Result<Vec<LogOffset>, Failure> {
        let line = |&(key, value): &(Key, Value)| {
            json!({ "partition": world.topic_partition(key).1, "value": value.to_string() })
                .to_string()
        };
        let body = self.records.iter().map(line).collect::<Vec<_>>().join("\n");
        let (key, value) = self.records[0];
        let path = format!("topics/{}/records?input=jsonl", world.topic_partition(key).0);
        let customize = |request: reqwest::RequestBuilder| match self.has_key {
            true => request.header("Idempotency-Key", format!("{key}-{value}")).body(body.clone()),
            false => request.body(body.clone()),
        };
        let reply = http.client.call(Method::POST, &path, &customize).await?;
        let offsets = (0..self.records.len()).map(|at| reply["offsets"][at]["offset"].as_i64());
        offsets.collect::<Option<_>>().ok_or_else(|| Failure::Refused(200, reply.to_string()))
    }

    /// Sends the request, and retries it after a failure while `may_repeat` allows that.
    async fn deliver(
        &self,
        world: &World,
        http: &Http,
        rng: &mut Seeded,
    ) -> Result<Vec<LogOffset>, Failure> {
        loop {
            let result = abandon_some(rng, self.send(world, http)).await;
            record_wait(world, ROLE, self.begun);
            let Err(failure) = &result else { return result };
            back_off_after(world, ROLE, failure).await;
            if !self.may_repeat() || world.is_over() {
                return result;
            }
            world.recorder.fault(REACHED, "HTTP write retried", true);
        }
    }

    fn may_repeat(&self) -> bool {
        self.has_key && self.begun.elapsed() < RETRY_MAX
    }

    /// Sends an acknowledged request again, as after a lost response, and expects the same offsets.
    async fn repeat(&self, world: &World, http: &Http, offsets: &[LogOffset]) {
        let failure = match self.send(world, http).await {
            Ok(again) if again == offsets => return,
            Ok(again) => Failure::Refused(200, format!("{offsets:?} were repeated at {again:?}")),
            Err(failure) => failure,
        };
        back_off_after(world, ROLE, &failure).await;
    }

    /// The history entry for these records, with the offsets that are known.
    fn action(&self, offsets: &[LogOffset]) -> Action {
        let step =
            |(at, &(key, value))| Step::Send { key, value, offset: offsets.get(at).copied() };
        Action::Steps(self.records.iter().enumerate().map(step).collect())
    }
}

pub(super) async fn run(world: Arc<World>, http: Arc<Http>, keys: Vec<Key>) {
    let process = world.new_process();
    let mut rng = world.new_rng(process);
    // An acknowledged request is kept for a while, so that a failover can precede its repetition.
    let mut earlier: Option<(Post, Vec<LogOffset>)> = None;
    while !world.is_over() {
        let count = 1 + rng.below(RECORDS_MAX);
        let drawn = (0..count).map(|_| keys[rng.below(keys.len() as u64) as usize]);
        let records = drawn.map(|key| (key, world.next_value(key))).collect();
        let post = Post { records, has_key: rng.chance(70), begun: Instant::now() };
        world.recorder.record_entry(process, Kind::Invoke, post.action(&[]), None);
        match post.deliver(&world, &http, &mut rng).await {
            Ok(offsets) => {
                world.recorder.end(process, post.action(&offsets), None);
                let mut written = http.written.lock();
                for ((key, _), offset) in post.records.iter().zip(&offsets) {
                    let highest = written.entry(*key).or_default();
                    *highest = (*highest).max(*offset);
                }
                earlier.get_or_insert((post, offsets));
            }
            Err(failure) => {
                world.recorder.end(process, post.action(&[]), Some(failure.to_string()))
            }
        }
        earlier.take_if(|(post, _)| !post.may_repeat());
        if let Some((post, offsets)) = earlier.take_if(|_| rng.chance(10)) {
            post.repeat(&world, &http, &offsets).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
