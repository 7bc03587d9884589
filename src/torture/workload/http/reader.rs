//! Reads a topic from its start with one cursor, which moves from node to node.

use super::client::parse;
use super::{Failure, Http, REST, World, note_wait, rest_after};
use crate::env::rng::Seeded;
use crate::torture::check::UNREADABLE;
use crate::torture::history::{Action, Assign, Key, Kind, LogOffset, Step};
use crate::torture::workload::driver::Seen;
use crate::torture::workload::queue::value_of;
use reqwest::{Method, RequestBuilder};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ROLE: &str = "HTTP reader";

/// A page or a stream ends after a random number of records, up to this one.
const RECORDS_MAX: u64 = 1_000;

/// How long a reader may stand still after the last fault.
const STALL_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
pub(super) enum Mode {
    Pages,
    Events,
}

pub(super) struct Reader {
    world: Arc<World>,
    http: Arc<Http>,
    keys: Vec<Key>,
    mode: Mode,
    cursor: Option<String>,
    /// Not yet in the history.
    seen: Seen,
    last_offsets: BTreeMap<Key, LogOffset>,
    advanced: Instant,
}

impl Reader {
    pub(super) fn new(world: Arc<World>, http: Arc<Http>, keys: Vec<Key>, mode: Mode) -> Self {
        let (seen, last_offsets, advanced) = (Seen::new(), BTreeMap::new(), Instant::now());
        Self { world, http, keys, mode, cursor: None, seen, last_offsets, advanced }
    }

    pub(super) async fn live(mut self) {
        let world = self.world.clone();
        let process = world.new_process();
        let mut chance = world.chance(process);
        let assign = Assign { keys: self.keys.clone(), from_start: true };
        world.recorder.done(process, Action::Assign(assign));
        let poll = |seen| Action::Steps(vec![Step::Poll(seen)]);
        let mut healed = None;
        while !(world.is_over() && self.has_caught_up()) {
            world.recorder.note(process, Kind::Invoke, poll(Seen::new()), None);
            let failure = self.read(&mut chance).await.err();
            // The records before a failure count, since the cursor has passed them.
            let seen = std::mem::take(&mut self.seen);
            let error = failure.as_ref().filter(|_| seen.is_empty()).map(Failure::to_string);
            world.recorder.end(process, poll(seen), error);
            note_wait(&world, ROLE, self.advanced);
            match failure {
                Some(failure) => rest_after(&world, ROLE, &failure).await,
                None => tokio::time::sleep(REST).await,
            }
            if world.is_over()
                && self.advanced.max(*healed.get_or_insert_with(Instant::now)).elapsed() > STALL_MAX
            {
                let what = format!("an {ROLE} stays at {:?}", self.last_offsets);
                return world.recorder.fault(UNREADABLE, what, true);
            }
        }
    }

    fn has_caught_up(&self) -> bool {
        let written = self.http.written.lock();
        self.keys.iter().all(|key| self.last_offsets.get(key) >= written.get(key))
    }

    async fn read(&mut self, chance: &mut Seeded) -> Result<(), Failure> {
        let path = format!("topics/{}/records", self.world.place(self.keys[0]).0);
        let limit = 1 + chance.below(RECORDS_MAX);
        match self.mode {
            Mode::Pages => self.read_page(&path, limit).await,
            Mode::Events => self.read_events(&path, limit).await,
        }
    }

    async fn read_page(&mut self, path: &str, limit: u64) -> Result<(), Failure> {
        let start =
            self.cursor.as_ref().map_or("offset=earliest".into(), |it| format!("after={it}"));
        let path = format!("{path}?{start}&limit={limit}&wait=1s");
        let page = self.http.client.call(Method::GET, &path, &|request| request).await?;
        self.cursor = page["after"].as_str().map(str::to_owned);
        page["records"].as_array().into_iter().flatten().try_for_each(|record| self.take(record))
    }

    /// Reconnects as a browser does: to the same URL, with the id of the last whole event.
    async fn read_events(&mut self, path: &str, limit: u64) -> Result<(), Failure> {
        let headers = |request: RequestBuilder| {
            let request = request.header("Accept", "text/event-stream");
            self.cursor.iter().fold(request, |request, id| request.header("Last-Event-ID", id))
        };
        let path = format!("{path}?offset=earliest");
        let mut response = self.http.client.open(Method::GET, &path, &headers).await?;
        let (mut text, mut count) = (String::new(), 0);
        while let Some(chunk) = response.chunk().await? {
            // All of it is ASCII.
            text.push_str(&String::from_utf8_lossy(&chunk));
            let whole = text.rfind("\n\n").map_or(0, |at| at + 2);
            for event in text[..whole].split_terminator("\n\n") {
                self.take_event(event)?;
                count += 1;
                if count == limit {
                    return Ok(());
                }
            }
            text.drain(..whole);
        }
        Ok(())
    }

    fn take_event(&mut self, event: &str) -> Result<(), Failure> {
        let field = |name| event.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
        if let Some(id) = field("id:") {
            self.cursor = Some(id.to_owned());
        }
        match (field("event:"), field("data:")) {
            (None, Some(data)) => self.take(&parse(data)?),
            _ => Ok(()),
        }
    }

    fn take(&mut self, record: &Value) -> Result<(), Failure> {
        let key = record["partition"].as_u64().and_then(|index| self.keys.get(index as usize));
        let (Some(&key), Some(offset)) = (key, record["offset"].as_i64()) else {
            return Err(Failure::Refused(200, record.to_string()));
        };
        let value = value_of(record["value"].as_str().map(str::as_bytes));
        self.seen.entry(key).or_default().push((offset, value));
        self.last_offsets.insert(key, offset);
        self.advanced = Instant::now();
        Ok(())
    }
}
