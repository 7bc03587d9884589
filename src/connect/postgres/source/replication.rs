//! Replication connections: creating slots, and receiving a slot's messages.
//!
//! Only committed positions are confirmed to the server.

use super::position::{Lsn, Position};
use crate::connect::connector::Positions;
use crate::connect::error::Error;
use crate::connect::postgres::database::{Database, OrCannot, SESSION_SETTINGS, Task};
use crate::env;
use crate::limits::postgres as limits;
use bytes::Bytes;
use futures::FutureExt;
use pg_walstream::{CancellationToken, PgReplicationConnection, ReplicationError};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;

/// Connects and runs `command`. The crate's commands block, and creating a slot waits for all open
/// transactions, so they get a thread that shutdown does not wait for.
async fn connect_and<T: Send + 'static>(
    database: &Database,
    action: &str,
    command: impl FnOnce(&mut PgReplicationConnection) -> Result<T, ReplicationError> + Send + 'static,
) -> Result<(PgReplicationConnection, T), Error> {
    let url = database.replication_url();
    let work = move || {
        let mut connection = PgReplicationConnection::connect(&url)?;
        connection.exec(SESSION_SETTINGS)?;
        let output = command(&mut connection)?;
        Ok::<_, ReplicationError>((connection, output))
    };
    let (sender, receiver) = oneshot::channel();
    env::spawn::thread("postgres-command", move || drop(sender.send(work())))
        .map_err(|error| Error::Outage(format!("cannot {action}: no thread: {error}")))?;
    let result = receiver.await.map_err(|_| Error::Fatal(format!("cannot {action}: a panic")))?;
    result.or_cannot(action)
}

/// Tests that the role may open a replication connection.
pub(super) async fn probe(database: &Database) -> Result<(), Error> {
    let action = "open a replication connection (the role needs the REPLICATION attribute)";
    connect_and(database, action, |connection| connection.identify_system()).await.map(drop)
}

/// Creates the pipeline's slot. `name` is a valid slot name.
pub(super) async fn create_slot(database: &Database, name: &str) -> Result<(), Error> {
    tracing::info!(slot = name, "creating the replication slot; this waits for open transactions");
    let command = format!("CREATE_REPLICATION_SLOT \"{name}\" LOGICAL pgoutput NOEXPORT_SNAPSHOT");
    let action = format!("create replication slot {name}");
    connect_and(database, &action, move |connection| connection.exec(&command)).await.map(drop)
}

/// A snapshot that other sessions can import until this is dropped.
pub(super) struct Export {
    /// The snapshot's name: hexadecimal digits and dashes.
    pub(super) name: String,
    /// The snapshot holds exactly the transactions that committed before this.
    pub(super) lsn: Lsn,
    _connection: PgReplicationConnection,
}

/// Exports a snapshot from a temporary slot.
pub(super) async fn export_snapshot(database: &Database) -> Result<Export, Error> {
    let command = format!(
        "CREATE_REPLICATION_SLOT purlin_snapshot_{} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT",
        super::random_name()
    );
    let action = "create a temporary replication slot for the snapshot";
    let (connection, result) =
        connect_and(database, action, move |connection| connection.exec(&command)).await?;
    let lsn = result.get_value(0, 1).and_then(|lsn| Lsn::try_from(lsn).ok());
    let name = result
        .get_value(0, 2)
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'));
    match (name, lsn) {
        (Some(name), Some(lsn)) => Ok(Export { name, lsn, _connection: connection }),
        _ => Err(Error::Fatal(format!("cannot {action}: the server exported no snapshot"))),
    }
}

/// The messages of a slot. A task of its own reads them and sends status messages, so that the
/// server keeps the connection under back pressure.
pub(super) struct Feed {
    chunks: mpsc::Receiver<Result<Vec<Bytes>, ReplicationError>>,
    _task: Task,
}

impl Feed {
    /// Starts with the first transaction that committed at or after `lsn`.
    pub(super) async fn start(
        database: &Database,
        slot: &str,
        publication: &str,
        lsn: Lsn,
        committed: watch::Receiver<Positions>,
    ) -> Result<Self, Error> {
        let action = format!("read replication slot {slot}");
        let (slot, publication) = (slot.to_owned(), format!("\"{publication}\""));
        let (connection, ()) = connect_and(database, &action, move |connection| {
            let options = [("proto_version", "1"), ("publication_names", publication.as_str())];
            connection.start_replication(&slot, lsn.0, &options)
        })
        .await?;
        let (sender, chunks) = mpsc::channel(1);
        let task = Task::spawn("postgres replication", async move {
            if let Err(error) = pump(connection, committed, &sender).await {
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
        match self.chunks.recv().await {
            Some(chunk) => chunk.or_cannot("receive changes"),
            None => Err(Error::Outage("the replication connection has ended".to_owned())),
        }
    }
}

async fn pump(
    mut connection: PgReplicationConnection,
    committed: watch::Receiver<Positions>,
    sender: &mpsc::Sender<Result<Vec<Bytes>, ReplicationError>>,
) -> Result<(), ReplicationError> {
    let never = CancellationToken::new();
    let mut status = tokio::time::interval(limits::STATUS_INTERVAL);
    status.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut chunk, mut bytes) = (Vec::new(), 0);
    loop {
        tokio::select! {
            biased;
            _ = status.tick() => {
                let Lsn(lsn) = Position::stored_lsn(&committed.borrow());
                // The requested keepalive tells how far the server has read.
                connection.send_standby_status_update(lsn, lsn, lsn, true).await?;
            }
            permit = sender.reserve(), if !chunk.is_empty() => {
                let Ok(permit) = permit else { return Ok(()) };
                permit.send(Ok(std::mem::take(&mut chunk)));
                bytes = 0;
            }
            first = connection.get_copy_data_async(&never), if bytes < limits::CHUNK_BYTES => {
                let mut next = Some(first);
                while let Some(message) = next.take().transpose()? {
                    bytes += message.len();
                    chunk.push(message);
                    if bytes < limits::CHUNK_BYTES {
                        next = connection.get_copy_data_async(&never).now_or_never();
                    }
                }
            }
        }
    }
}
