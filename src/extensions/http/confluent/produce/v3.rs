//! Confluent's `POST /v3/clusters/C/topics/T/records`. The body has one JSON object for each
//! record, and the response has one report for each: a line of JSON with its offset or error.
//!
//! Records that are written together form a *group*, which is unrelated to consumer groups. A
//! chunked request is a stream: it gets 200 first, and its objects are written in groups as they
//! arrive. Any other request is one group, and gets the status of its first failed record. A
//! chunked request that ends promptly is treated as one group too, because many libraries send
//! every body in chunks.

use super::documents::Scanner;
use super::group::{self, Reports, Scope};
use crate::memory::BodyReservation;
use crate::produce::{Key, Target};
use crate::{BODY_BYTES_MAX, BodyStream, Call, Error, Response, json, streamed};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, stream};
use purlin_security::access::{Operation, Resource};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The most records in one group.
const GROUP_MAX: usize = 10_000;

/// How many bytes a stream reads ahead to fill one group.
const READ_AHEAD_BYTES_MAX: usize = 256 * 1024;

/// Smaller buffers reserve no memory, because each connection has already reserved enough for them.
const UNRESERVED_BYTES_MAX: usize = 16 * 1024;

/// How long one object may hold memory while it arrives.
const OBJECT_ARRIVAL_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a chunked request may take to end, before it counts as a stream.
const STREAM_DETECTION_WAIT: Duration = Duration::from_millis(500);

fn malformed() -> Error {
    Error::bad_request(
        "expected whole JSON objects, one after the other, without a list around them",
    )
}

pub(crate) async fn post(call: Call) -> Result<Response, Error> {
    super::clusters::check_id(&call)?;
    // This is the request's idempotency key, if it has one, and not a record's key.
    let mut key = Key::of(&call, call.name(1))?;
    let target = Target::open(call.caller(), call.name(1)).await?;
    if call.header("transfer-encoding").is_some() && key.is_none() {
        return Upload::respond(call, target).await;
    }
    let body = call.body().await?;
    if let Some(key) = &mut key {
        key.add_to_digest("v3", &body);
    }
    let too_many = || Error::too_large(format!("a request may have {GROUP_MAX} records"));
    let objects = split(body)?.ok_or_else(too_many)?;
    group::write(&call, target, &objects, Scope::Request(key)).await.map(with_status)
}

/// The objects of a whole body. `None` if they are too many for one group.
fn split(mut rest: Bytes) -> Result<Option<Vec<Bytes>>, Error> {
    let mut objects = Vec::new();
    while objects.is_empty() || !rest.trim_ascii_start().is_empty() {
        if objects.len() == GROUP_MAX {
            return Ok(None);
        }
        let end =
            Scanner::default().first_object_end(&rest).ok().flatten().ok_or_else(malformed)?;
        objects.push(rest.split_to(end));
    }
    Ok(Some(objects))
}

/// The response to a request that is one group, with the status of its first failed record.
fn with_status(Reports { text, failure }: Reports) -> Response {
    match failure {
        None => json(text),
        Some(error) => error.into_response().map(|_| text.into()),
    }
}

/// A chunked request, whose body is read as it arrives.
struct Upload {
    call: Call,
    body: BodyStream,
    /// How the body ended, once it has.
    end: Option<Result<(), Error>>,
    /// The bytes that have arrived, and have not been taken as objects yet.
    buffer: BytesMut,
    /// Finds where each JSON object in `buffer` ends.
    scanner: Scanner,
    /// The memory that is reserved for `buffer`.
    reservation: BodyReservation,
}

impl Upload {
    /// Serves a chunked request: as one group if it ends promptly, and otherwise as a stream.
    async fn respond(call: Call, target: Target) -> Result<Response, Error> {
        let body = call.body_stream()?;
        let buffer = BytesMut::new();
        let scanner = Scanner::default();
        let mut upload = Self {
            call,
            body,
            end: None,
            buffer,
            scanner,
            reservation: BodyReservation::default(),
        };
        if upload.call.header("expect").is_some() {
            // Reading the body sends `100 Continue`. That must come before the response's status,
            // which would tell the client not to upload.
            upload.receive(Instant::now() + OBJECT_ARRIVAL_TIME_MAX).await?;
        }
        if timeout(STREAM_DETECTION_WAIT, upload.try_read_whole_body())
            .await
            .unwrap_or(Ok(false))?
        {
            let body = upload.buffer.split().freeze();
            if let Some(objects) = split(body.clone())? {
                let scope = Scope::Request(None);
                return group::write(&upload.call, target, &objects, scope).await.map(with_status);
            }
            upload.buffer = body.into();
        }
        let reports = stream::unfold(Some(upload), |upload| async {
            let mut upload = upload?;
            match upload.next_reports().await {
                Ok(reports) => Some((reports?, Some(upload))),
                Err(error) => Some((group::failure_report(&error).into(), None)),
            }
        });
        Ok(streamed("application/json", reports.boxed()))
    }

    /// Reads until the body ends or exceeds the size limit. Returns whether the buffer has the
    /// whole body. Cancelling it loses nothing.
    async fn try_read_whole_body(&mut self) -> Result<bool, Error> {
        while self.buffer.len() <= BODY_BYTES_MAX {
            if let Some(end) = &self.end {
                return end.clone().map(|()| true);
            }
            self.receive(Instant::now() + OBJECT_ARRIVAL_TIME_MAX).await?;
        }
        Ok(false)
    }

    /// Writes the next group, and returns its reports, or `None` at the end of the body. An error
    /// ends the stream.
    async fn next_reports(&mut self) -> Result<Option<Bytes>, Error> {
        let objects = self.next_objects().await?;
        if objects.is_empty() {
            return Ok(None);
        }
        let caller = self.call.caller();
        let topic = self.call.name(1);
        tokio::select! {
            biased;
            error = caller.ended(&[]) => return Err(error),
            () = Target::wait_for_quota(caller) => {}
        }
        let written = async {
            group::write(&self.call, Target::open(caller, topic).await?, &objects, Scope::Stream)
                .await
        };
        let text = match written.await {
            Ok(reports) => reports.text,
            Err(error) => group::failure_report(&error).repeat(objects.len()).into(),
        };
        // The unparsed bytes are copied to a new buffer. This frees the old one, which still holds
        // the written objects, before the stream waits for the client again.
        if self.buffer.len() <= READ_AHEAD_BYTES_MAX {
            (self.buffer, self.reservation) =
                (BytesMut::from(&*self.buffer), BodyReservation::default());
        }
        Ok(Some(text))
    }

    /// Waits for a whole object, and returns those that have arrived, up to one group. The list is
    /// empty at the end of the body.
    async fn next_objects(&mut self) -> Result<Vec<Bytes>, Error> {
        let mut objects = Vec::new();
        let mut deadline = Instant::now() + OBJECT_ARRIVAL_TIME_MAX;
        while objects.len() < GROUP_MAX {
            match (self.scanner.first_object_end(&self.buffer), &self.end) {
                (Ok(Some(end)), _) => objects.push(self.buffer.split_to(end).freeze()),
                _ if !objects.is_empty() => break,
                (Ok(None), None) if self.scanner.is_inside_object() => {
                    self.receive(deadline).await?
                }
                (Ok(None), None) => {
                    // White space between objects is not kept.
                    (self.buffer, self.scanner, self.reservation) = Default::default();
                    self.receive(deadline).await?;
                    deadline = Instant::now() + OBJECT_ARRIVAL_TIME_MAX;
                }
                (Ok(None), Some(Err(error))) => return Err(error.clone()),
                (Ok(None), Some(Ok(()))) if !self.scanner.is_inside_object() => break,
                _ => return Err(malformed()),
            }
        }
        Ok(objects)
    }

    /// Waits for the next chunk of the body, then also buffers the chunks that have already
    /// arrived.
    async fn receive(&mut self, deadline: Instant) -> Result<(), Error> {
        if self.buffer.len() > BODY_BYTES_MAX {
            return Err(Error::too_large(format!("a record has more than {BODY_BYTES_MAX} bytes")));
        }
        let rights = [(Operation::Write, Resource::topic(self.call.name(1)))];
        let mut next = tokio::select! {
            chunk = self.body.chunk_before(deadline, &self.reservation) => Some(chunk),
            error = self.call.caller().ended(&rights) => return Err(error),
        };
        while let Some(chunk) = next.take() {
            match chunk {
                Ok(Some(chunk)) => self.buffer.extend_from_slice(&chunk),
                last => self.end = Some(last.map(drop)),
            }
            if self.end.is_none() && self.buffer.len() < READ_AHEAD_BYTES_MAX {
                next = self.body.chunk().now_or_never();
            }
        }
        if self.buffer.len() > UNRESERVED_BYTES_MAX {
            // Twice the buffer's size is reserved, because each record is held both here and in the
            // record batch that is built from it.
            let bytes = 2 * self.buffer.len();
            let bytes_max = 2 * BODY_BYTES_MAX;
            self.call
                .port()
                .memory()
                .grow(&mut self.reservation, bytes, bytes_max, deadline)
                .await?;
        }
        Ok(())
    }
}
