//! The read position of a torture client that reads a topic over HTTP. Each request carries the
//! position to another node, and some requests are abandoned on purpose.

use super::client::{abandon_some, parse};
use super::{Client, Failure};
use purlin_base::env::rng::Seeded;
use reqwest::{Method, RequestBuilder, Response};
use serde_json::Value;
use std::time::Duration;

/// A page or a stream ends after a random number of records, up to this one.
const RECORDS_MAX: u64 = 1_000;

/// The time for a whole response that is read slowly.
const SLOW_RESPONSE_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub(super) enum Mode {
    /// Each request returns one page of records as JSON.
    Pages,
    /// Each request opens a stream of server-sent events.
    Events,
}

/// A reader's position, which starts at the beginning of its topic.
pub(super) struct Cursor {
    path: String,
    mode: Mode,
    /// The server's token for the position after the last record, or `None` before the first
    /// response.
    after: Option<String>,
    /// The records that the cursor has passed, and that `read` has yet to return.
    records: Vec<Value>,
    /// The speed at which responses are read. `None` is full speed.
    bytes_per_second: Option<u32>,
}

impl Cursor {
    pub(super) fn new(topic: &str, mode: Mode) -> Self {
        let path = format!("topics/{topic}/records");
        Self { path, mode, after: None, records: Vec::new(), bytes_per_second: None }
    }

    /// Limits the speed at which responses are read. `None` reads at full speed.
    pub(super) fn set_pace(&mut self, bytes_per_second: Option<u32>) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Makes one request. Records that arrived before a failure are returned with it, since the
    /// cursor has moved past them.
    pub(super) async fn read(
        &mut self,
        client: &Client,
        rng: &mut Seeded,
    ) -> (Vec<Value>, Option<Failure>) {
        let limit = 1 + rng.below(RECORDS_MAX);
        let result = match self.mode {
            Mode::Pages => abandon_some(rng, self.read_page(client, limit)).await,
            Mode::Events => abandon_some(rng, self.read_events(client, limit)).await,
        };
        (std::mem::take(&mut self.records), result.err())
    }

    async fn read_page(&mut self, client: &Client, limit: u64) -> Result<(), Failure> {
        let start = match &self.after {
            Some(after) => format!("after={after}"),
            None => "offset=earliest".to_owned(),
        };
        let path = format!("{}?{start}&limit={limit}&wait=1s", self.path);
        let mut response = client.open(Method::GET, &path, &|get| self.allow_time(get)).await?;
        let mut text = String::new();
        while self.receive(&mut response, &mut text).await? {}
        let page = client.parse_body(&text)?;
        self.after = page["after"].as_str().map(str::to_owned);
        self.records.extend(page["records"].as_array().into_iter().flatten().cloned());
        Ok(())
    }

    /// Reconnects as a browser does: to the same URL, with the id of the last whole event.
    async fn read_events(&mut self, client: &Client, limit: u64) -> Result<(), Failure> {
        let headers = |request: RequestBuilder| {
            let request = self.allow_time(request).header("Accept", "text/event-stream");
            self.after.iter().fold(request, |request, id| request.header("Last-Event-ID", id))
        };
        let path = format!("{}?offset=earliest", self.path);
        let mut response = client.open(Method::GET, &path, &headers).await?;
        let mut text = String::new();
        let mut count = 0;
        while self.receive(&mut response, &mut text).await? {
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

    /// Extends the request's timeout if responses are read slowly.
    fn allow_time(&self, request: RequestBuilder) -> RequestBuilder {
        if self.bytes_per_second.is_some() { request.timeout(SLOW_RESPONSE_MAX) } else { request }
    }

    /// Adds the next part of the body to `text`. Returns false at its end.
    async fn receive(&self, response: &mut Response, text: &mut String) -> Result<bool, Failure> {
        let Some(chunk) = response.chunk().await? else { return Ok(false) };
        // The body is ASCII, so a chunk never splits a character.
        text.push_str(&String::from_utf8_lossy(&chunk));
        if let Some(rate) = self.bytes_per_second {
            tokio::time::sleep(Duration::from_secs(chunk.len() as u64) / rate).await;
        }
        Ok(true)
    }

    /// Handles one server-sent event. Its id becomes the position. If the event has no `event:`
    /// field, its data is a record.
    fn take_event(&mut self, event: &str) -> Result<(), Failure> {
        let field = |name| event.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
        if let Some(id) = field("id:") {
            self.after = Some(id.to_owned());
        }
        if let (None, Some(data)) = (field("event:"), field("data:")) {
            self.records.push(parse(data)?);
        }
        Ok(())
    }
}
