//! The PostgreSQL source's replication connections: creating slots, and receiving a slot's
//! messages.
//!
//! The server is told that it may discard WAL only up to the LSN that the pipeline has committed
//! together with its records.

use super::position::{Lsn, Position};
use super::walsender::WalSender;
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::positions::Positions;
use crate::postgres::database::{Database, Task};
use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

/// Runs one command on a connection of its own.
async fn run(
    database: &Database,
    action: &str,
    command: &str,
) -> Result<Vec<Option<String>>, Error> {
    let mut connection = WalSender::connect(database, action).await?;
    let row = connection.run(command).await?;
    connection.close().await;
    Ok(row)
}

/// Tests that the role may open a replication connection. Returns the server's system identifier.
pub(super) async fn probe(database: &Database) -> Result<String, Error> {
    let action = "open a replication connection (the role needs the REPLICATION attribute)";
    let identifier = run(database, action, "IDENTIFY_SYSTEM").await?.into_iter().next().flatten();
    identifier.ok_or_else(|| Error::Fatal(format!("cannot {action}: the server has no identifier")))
}

/// Creates the pipeline's slot. `name` is a valid slot name.
pub(super) async fn create_slot(database: &Database, name: &str) -> Result<(), Error> {
    purlin_base::info!(
        slot = name,
        "creating the replication slot; this waits for open transactions"
    );
    let command = format!("CREATE_REPLICATION_SLOT \"{name}\" LOGICAL pgoutput NOEXPORT_SNAPSHOT");
    run(database, &format!("create replication slot {name}"), &command).await.map(drop)
}

/// A snapshot that other sessions can import until this is dropped.
pub(super) struct Export {
    /// The snapshot's name: hexadecimal digits and dashes.
    pub(super) name: String,
    /// The snapshot holds exactly the transactions that committed before this.
    pub(super) lsn: Lsn,
    /// The connection that exported the snapshot. The snapshot can be imported only while it is
    /// open.
    pub(super) connection: WalSender,
}

/// Exports a snapshot from a temporary slot.
pub(super) async fn export_snapshot(database: &Database) -> Result<Export, Error> {
    let command = format!(
        "CREATE_REPLICATION_SLOT purlin_snapshot_{} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT",
        super::random_name()
    );
    let action = "create a temporary replication slot for the snapshot";
    let mut connection = WalSender::connect(database, action).await?;
    let row = connection.run(&command).await?;
    let value = |column: usize| row.get(column).cloned().flatten();
    let lsn = value(1).and_then(|lsn| Lsn::try_from(lsn).ok());
    let name =
        value(2).filter(|name| name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'));
    match (name, lsn) {
        (Some(name), Some(lsn)) => Ok(Export { name, lsn, connection }),
        _ => Err(Error::Fatal(format!("cannot {action}: the server exported no snapshot"))),
    }
}

/// The messages of a slot. A task of its own reads them and sends status messages, so that the
/// server does not time the connection out while the pipeline is too busy to read.
pub(super) struct SlotReader {
    chunks: mpsc::Receiver<Result<Vec<Bytes>, Error>>,
    _task: Task,
}

impl SlotReader {
    /// Starts with the first transaction that committed at or after `lsn`. `slot` and `publication`
    /// must be validated names, because they are put into the command unescaped.
    pub(super) async fn start(
        database: &Database,
        slot: &str,
        publication: &str,
        lsn: Lsn,
        committed: watch::Receiver<Positions>,
    ) -> Result<Self, Error> {
        let action = format!("read replication slot {slot}");
        let mut connection = WalSender::connect(database, &action).await?;
        let command = format!(
            "START_REPLICATION SLOT \"{slot}\" LOGICAL {lsn} \
             (proto_version '1', publication_names '\"{publication}\"')"
        );
        connection.run(&command).await?;
        let (sender, chunks) = mpsc::channel(1);
        let task = Task::spawn("postgres replication", async move {
            if let Err(error) = forward_messages(connection, committed, &sender).await {
                let _ = sender.send(Err(error)).await;
            }
        });
        Ok(Self { chunks, _task: task })
    }

    /// Whether messages are waiting.
    pub(super) fn is_ready(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// Waits for messages. Keepalives arrive even from an idle server.
    pub(super) async fn next(&mut self) -> Result<Vec<Bytes>, Error> {
        let ended = || Err(Error::Outage("the replication connection has ended".to_owned()));
        self.chunks.recv().await.unwrap_or_else(ended)
    }
}

/// Passes the server's messages to `sender` in chunks, and periodically reports the committed LSN
/// to the server.
async fn forward_messages(
    mut connection: WalSender,
    committed: watch::Receiver<Positions>,
    sender: &mpsc::Sender<Result<Vec<Bytes>, Error>>,
) -> Result<(), Error> {
    let mut status = tokio::time::interval(limits::STATUS_INTERVAL);
    status.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut chunk = Vec::new();
    let mut bytes = 0;
    loop {
        while bytes < limits::CHUNK_BYTES
            && let Some(frame) = connection.take_frame()?
        {
            bytes += frame.len();
            chunk.push(frame);
        }
        tokio::select! {
            biased;
            _ = status.tick() => {
                let lsn = Position::stored_lsn(&committed.borrow());
                connection.confirm(lsn).await?;
            }
            permit = sender.reserve(), if !chunk.is_empty() => {
                let Ok(permit) = permit else { return Ok(()) };
                permit.send(Ok(std::mem::take(&mut chunk)));
                bytes = 0;
            }
            filled = connection.fill(), if bytes < limits::CHUNK_BYTES => filled?,
        }
    }
}
