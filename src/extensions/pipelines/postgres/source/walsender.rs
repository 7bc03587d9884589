//! A replication connection to PostgreSQL after its login. It runs simple queries, and reads the
//! stream of a logical replication slot.

use super::position::Lsn;
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::postgres::database::{Database, SESSION_SETTINGS, server_error};
use crate::postgres::transport::Transport;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A message's tag and length.
const HEADER_BYTES: usize = 5;

/// The client's end of a connection to a walsender, PostgreSQL's process that streams the WAL.
pub(super) struct WalSender {
    transport: Transport,
    /// Bytes that were received and are not parsed yet.
    buffer: BytesMut,
    /// What the connection is for. Error messages start with "cannot `action`".
    action: String,
}

impl WalSender {
    pub(super) async fn connect(database: &Database, action: &str) -> Result<Self, Error> {
        let transport = database.connect_for_replication(action).await?;
        let mut sender = Self { transport, buffer: BytesMut::new(), action: action.to_owned() };
        sender.run(SESSION_SETTINGS).await?;
        Ok(sender)
    }

    /// Runs a command until it ends or starts to stream. Returns its last row.
    pub(super) async fn run(&mut self, command: &str) -> Result<Vec<Option<String>>, Error> {
        self.send(b'Q', &[command.as_bytes(), b"\0"].concat()).await?;
        let mut row = Vec::new();
        loop {
            // `Z` is ReadyForQuery, `W` is CopyBothResponse (streaming starts), and `D` is DataRow.
            match self.take()? {
                Some((b'Z' | b'W', _)) => return Ok(row),
                Some((b'D', body)) => {
                    row = parse_row(body).ok_or_else(|| self.fatal("a row is malformed"))?;
                }
                Some(_) => {}
                None => self.fill().await?,
            }
        }
    }

    /// The body of the stream's next CopyData message, if it has been received.
    pub(super) fn take_frame(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.take()? {
                Some((b'd', frame)) => return Ok(Some(frame)),
                Some((b'c' | b'C' | b'Z', _)) => return Err(self.outage("the server ended it")),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }

    /// Waits for more bytes. Nothing is lost if the future is dropped.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        if self.buffer.capacity() - self.buffer.len() < limits::CHUNK_BYTES / 4 {
            self.buffer.reserve(limits::CHUNK_BYTES);
        }
        match self.transport.read_buf(&mut self.buffer).await {
            Ok(0) => Err(self.outage("the connection was closed")),
            Ok(_) => Ok(()),
            Err(error) => Err(self.outage(&error.to_string())),
        }
    }

    /// Confirms the WAL up to `lsn`, and asks for a keepalive, which tells how far the server has
    /// read.
    pub(super) async fn confirm(&mut self, Lsn(lsn): Lsn) -> Result<(), Error> {
        let now_ms = purlin_base::env::clock::Clock::now(&purlin_base::env::clock::SystemClock).0;
        let mut body = vec![b'r'];
        // The same LSN is reported as written, flushed and applied.
        (0..3).for_each(|_| body.put_u64(lsn));
        body.put_i64((now_ms - super::POSTGRES_EPOCH_MS) * 1000);
        body.put_u8(1);
        self.send(b'd', &body).await
    }

    /// Ends the session without a complaint in the server's log.
    pub(super) async fn close(mut self) {
        // The error is ignored, because closing the socket ends the session in any case.
        let _ = self.send(b'X', &[]).await;
    }

    async fn send(&mut self, tag: u8, body: &[u8]) -> Result<(), Error> {
        let message = [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat();
        let mut sent = self.transport.write_all(&message).await;
        if sent.is_ok() {
            sent = self.transport.flush().await;
        }
        sent.map_err(|error| self.outage(&error.to_string()))
    }

    /// Takes the tag and body of the next complete message from the buffer. An `ErrorResponse`
    /// becomes an error.
    fn take(&mut self) -> Result<Option<(u8, Bytes)>, Error> {
        match split_message(&mut self.buffer).map_err(|cause| self.fatal(&cause))? {
            Some((b'E', fields)) => {
                let field = |tag: u8| {
                    let mut all = fields.split(|byte| *byte == 0);
                    all.find_map(|field| field.strip_prefix(&[tag])).map(String::from_utf8_lossy)
                };
                let code = field(b'C').unwrap_or_default();
                let text = field(b'M').unwrap_or_default();
                Err(server_error(&self.action, &code, &text, field(b'H').as_deref()))
            }
            message => Ok(message),
        }
    }

    /// An error of the connection, after which the pipeline may try again.
    fn outage(&self, cause: &str) -> Error {
        Error::Outage(format!("cannot {}: {cause}", self.action))
    }

    /// An error that stops the pipeline.
    fn fatal(&self, cause: &str) -> Error {
        Error::Fatal(format!("cannot {}: {cause}", self.action))
    }
}

/// Takes the tag and the body of a complete message from the front of `buffer`.
fn split_message(buffer: &mut BytesMut) -> Result<Option<(u8, Bytes)>, String> {
    let Some(&[tag, a, b, c, d]) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let length = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(4);
    let length = length.ok_or("a message is malformed")?;
    if length > limits::MESSAGE_BYTES_MAX {
        return Err(format!("a change is larger than {} bytes", limits::MESSAGE_BYTES_MAX));
    }
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((tag, buffer.split_to(length).freeze())))
}

fn parse_row(mut body: Bytes) -> Option<Vec<Option<String>>> {
    let mut row = Vec::new();
    for _ in 0..body.try_get_u16().ok()? {
        row.push(match usize::try_from(body.try_get_i32().ok()?) {
            Ok(length) if length > body.len() => return None,
            Ok(length) => Some(String::from_utf8_lossy(&body.split_to(length)).into_owned()),
            Err(_) => None,
        });
    }
    Some(row)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutations;

    #[test]
    fn a_mutated_message_is_rejected_incomplete_or_within_its_bytes() {
        let sample = "D\0\0\0\x10\0\x02\0\0\0\x02ab\0\0\0\0Z\0\0\0\x05I";
        let (tag, body) = split_message(&mut sample.into()).expect("valid").expect("complete");
        assert_eq!((tag, parse_row(body)), (b'D', Some(vec![Some("ab".into()), Some("".into())])));
        for data in mutations::of(&[sample], 5_000) {
            if let Ok(Some((_, body))) = split_message(&mut BytesMut::from(&data[..])) {
                assert!(HEADER_BYTES + body.len() <= data.len());
                assert!(parse_row(body).is_none_or(|row| 4 * row.len() < data.len()));
            }
        }
    }
}
