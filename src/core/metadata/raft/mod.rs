//! Runs openraft on this node's disk, and guards it against members that have lost state.
//!
//! `engine` wraps openraft, `log_store` and `machine` are its storage, and `network` and `serve`
//! carry its calls. `voter` and `campaign` replace its election timer. They follow the pure rules
//! in `rules`, `vote_check` and `divergence`.
//!
//! The group's directory holds these files:
//!
//! ```text
//! vote, purged, flushed   small checked files (`vote`)
//! stopped                 only after a clean stop (`clean_stop`)
//! log/                    the Raft log, in the same engine as partitions (`log_store`)
//! snapshots/              the applied state at some entries (`snapshots`)
//! recovering, quarantine/ only after a loss (`salvage`)
//! ```
//!
//! The state store (`store`) keeps the applied state on disk, so that a start need not replay the
//! log. It has a directory of its own, and can be deleted at any time.
//!
//! Votes and entries are durable before they are acknowledged. At a start, a saved state is used
//! only if it provably results from this log's entries. A member that has lost acknowledged state
//! does not vote until it has caught up, and does not start if it has no peers.

mod campaign;
mod checked_file;
mod clean_stop;
mod cold_start;
mod disk_full;
mod divergence;
pub(super) mod dump;
mod engine;
mod entry;
mod error;
mod history;
mod inspect;
mod log_store;
mod machine;
mod network;
mod poll;
mod progress;
pub(super) mod repair;
mod rules;
mod salvage;
mod segments;
mod serve;
mod snapshots;
mod store;
pub(super) mod survivor;
mod transfer;
mod vote;
pub(crate) mod vote_check;
mod vote_slots;
mod voter;
mod write_timer;
mod writer;

pub(super) use crate::messages::types::{LogId, Peer, node_id, raft_id};
pub(super) use engine::Raft;
pub(super) use log_store::LogView;
pub(super) use network::Contacts;
pub(super) use serve::Service;
pub(super) use voter::Voter;

use super::publisher::Publisher;
use super::{MetadataOptions, StartAs};
use clean_stop::{CleanStop, StopFile};
use disk_full::DiskFullRetry;
use error::Error;
use inspect::Inspection;
use log_store::{LogBounds, LogStore, make_dir};
use machine::Machine;
use network::Network;
use openraft::{EntryPayload, LogIdOptionExt as _};
use purlin_base::env::sync::Mutex;
use purlin_base::types::version::MetadataVersion;
use rules::Trust;
use salvage::Salvage;
use snapshots::{LoadedSnapshot, SNAPSHOT_DIR, Snapshots};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use store::{AppliedState, OpenStore, Owner, StoreWriter};

/// The opened parts of one member, ready to be given to the engine.
#[derive(Debug)]
pub(super) struct Member {
    log: LogStore,
    machine: Machine,
    threads: Threads,
    disk_retry: DiskFullRetry,
    /// How far the member can rely on its files to hold all that it has acknowledged.
    trust: Trust,
    /// The record of the previous run's clean stop, if it matches the files.
    stop: Option<CleanStop>,
    /// Hands each new metadata image to its subscribers.
    publisher: Arc<Publisher>,
}

/// The threads behind one member: the log's writer and the store's.
#[derive(Debug, Clone, Default)]
pub(super) struct Threads(Arc<Mutex<Vec<JoinHandle<()>>>>);

impl Threads {
    fn add(&self, thread: JoinHandle<()>) {
        self.0.lock().push(thread);
    }

    /// Waits until the threads have ended. They end once the engine, which holds the senders of
    /// their job queues, is dropped.
    pub(super) fn join(&self) {
        let threads = std::mem::take(&mut *self.0.lock());
        for thread in threads {
            // The result is ignored, because a panic in the thread was already caught and counted.
            let _ = thread.join();
        }
    }
}

/// Opens the member's files. It reads and checks all of them, so it blocks for a while.
pub(super) fn open(options: &MetadataOptions, publisher: Arc<Publisher>) -> Result<Member, Error> {
    let dir = &options.dir;
    let owner = Owner { cluster_id: options.cluster_id, node_id: options.node_id };
    let (trust, store) = inspect_and_repair(options, owner)?;
    let snapshot_dir = dir.join(SNAPSHOT_DIR);
    make_dir(&*options.disk, &snapshot_dir)?;
    let opened = Snapshots::open(Arc::clone(&options.disk), snapshot_dir.clone());
    let (snapshots, newest) = opened.map_err(Error::io(&snapshot_dir))?;
    // A killed process may not have synced the directory entry of its newest snapshot. That entry
    // must be durable before the log is purged up to the snapshot.
    options.disk.sync_dir(&snapshot_dir).map_err(Error::io(&snapshot_dir))?;
    let snapshots = Arc::new(snapshots);
    let disk_retry = DiskFullRetry::new();
    let (log, bounds, log_thread) = LogStore::open(
        Arc::clone(&options.disk),
        dir.clone(),
        Arc::clone(&options.clock),
        Arc::clone(&snapshots),
        disk_retry.clone(),
    )?;
    let threads = Threads::default();
    threads.add(log_thread);
    log.forget_leader();
    let start = choose_initial_state(&log, bounds, newest, store.as_ref(), owner)?;
    let stop = StopFile::of(options).take().map_err(Error::io(dir))?;
    let stop = stop.filter(|stop| stop.matches_files(trust, log.view().vote(), log.view().last()));
    log.view().progress().note_state(&start.state);
    log.note_committed(start.last);
    publisher.set_last_access_change_count(last_access_change_count(&log, &start, bounds));
    let (writer, thread) = match store {
        Some(store) => {
            let reset = (store.applied.as_ref() != Some(&start)).then(|| start.clone());
            OpenStore::start(store, reset)
        }
        None => (StoreWriter::none(), None),
    };
    thread.into_iter().for_each(|thread| threads.add(thread));
    let machine = Machine::new(
        options.cluster_id,
        start,
        Arc::clone(&publisher),
        snapshots,
        writer,
        disk_retry.clone(),
        log.view().activity().clone(),
    );
    Ok(Member { log, machine, threads, disk_retry, trust, stop, publisher })
}

/// Finds the last unapplied entry that changes ACLs or users. Returns its index plus one, or 0 if
/// there is no such entry. Until that entry is applied, the node's access rules may be older than
/// those that its previous process enforced. An unreadable entry counts as one that changes them.
fn last_access_change_count(log: &LogStore, start: &AppliedState, bounds: LogBounds) -> u64 {
    let leaves_access_unchanged = |index: u64| {
        let payload = log.entry(index).ok().flatten().map(|entry| entry.payload);
        payload.is_some_and(|payload| {
            !matches!(payload, EntryPayload::Normal(proposal) if proposal.changes_access())
        })
    };
    let mut unapplied = start.last.next_index()..bounds.last.next_index();
    unapplied.rfind(|index| !leaves_access_unchanged(*index)).map_or(0, |index| index + 1)
}

/// Inspects the files. It either fails without changing them, or leaves a directory that can be
/// opened. Returns how far the files can be trusted, and the state store if it could be opened.
fn inspect_and_repair(
    options: &MetadataOptions,
    owner: Owner,
) -> Result<(Trust, Option<OpenStore>), Error> {
    let MetadataOptions { disk, dir, state_dir, .. } = options;
    let local_id = raft_id(owner.node_id);
    let open_store = || store::open(state_dir, owner).map_err(Error::foreign(state_dir, owner));
    let mut inspection = Inspection::of(&**disk, dir, owner)?;
    let lacks_snapshot = inspection.snapshot.last < inspection.purged;
    let may_refuse =
        !inspection.faults.is_empty() || !inspection.log_looks_complete() || lacks_snapshot;
    let (store, stored) = if may_refuse {
        // The start may be refused, so `peek` reads a temporary copy and leaves the store
        // unchanged. Its failure, as on a full disk, is ignored, because the store's content serves
        // only to cross-check the log and the snapshots, and the inspection also works without it.
        let stored = store::peek(state_dir, owner).unwrap_or(Ok(None));
        (None, stored.map_err(Error::foreign(state_dir, owner))?)
    } else {
        let store = open_store()?;
        let stored = store.as_ref().and_then(|store| store.applied.clone());
        (store, stored)
    };
    inspection.compare(stored.as_ref(), local_id);
    if options.start_as == StartAs::Member && inspection.is_blank() {
        return Err(Error::Corrupt(format!(
            "{} holds nothing, although this node was a member of the cluster",
            dir.display()
        )));
    }
    let salvage = || Salvage::collect(&**disk, dir, &inspection, stored.as_ref());
    let faults = inspection.faults.join("; ");
    if !faults.is_empty() {
        if !inspection.has_peers(local_id) {
            let data_dir = dir.ancestors().nth(2).unwrap_or(dir).to_owned();
            return Err(Error::NeedsRepair { faults, data_dir });
        }
        purlin_base::error!(faults, "this node lost metadata; recovering it from the other nodes");
        make_dir(&**disk, dir)?;
        salvage::begin_recovery(&**disk, dir)
            .and_then(|()| salvage()?.install(disk, dir, owner))
            .map_err(Error::io(dir))?;
    } else if lacks_snapshot {
        salvage()
            .and_then(|salvaged| salvaged.save_base(disk, dir, owner))
            .map_err(Error::io(dir))?;
    }
    let has_other_voters =
        inspection.has_peers(local_id) || inspection.membership.voter_ids().count() > 1;
    let trust = Trust::at_start(inspection.recovering || !faults.is_empty(), has_other_voters);
    Ok((trust, if may_refuse { open_store()? } else { store }))
}

/// Chooses the state to start from: the store's if it matches the log, and otherwise the newest
/// snapshot's. Without either, the state is empty, and the log must be complete.
fn choose_initial_state(
    log: &LogStore,
    bounds: LogBounds,
    newest: Option<LoadedSnapshot>,
    store: Option<&OpenStore>,
    owner: Owner,
) -> Result<AppliedState, Error> {
    let from_snapshot = match newest {
        None => AppliedState::default(),
        Some((meta, payload)) => {
            let state = snapshots::decode(owner.cluster_id, &payload)
                .map_err(|what| Error::Corrupt(format!("the newest snapshot: {what}")))?;
            AppliedState { last: meta.last_log_id, membership: meta.last_membership, state }
        }
    };
    if let Some(applied) = store.and_then(|store| store.applied.as_ref()) {
        match check_store_against_log(log, bounds, applied, &from_snapshot)? {
            StoreConsistency::Consistent => return Ok(applied.clone()),
            StoreConsistency::Inconsistent => purlin_base::warn!(
                store = ?applied.last,
                log = ?bounds.last,
                "the metadata state store does not fit the log; rebuilding it"
            ),
        }
    }
    if from_snapshot.last < bounds.purged {
        return Err(Error::Corrupt(format!(
            "the log begins behind entry {:?}, but no whole snapshot reaches that far",
            bounds.purged
        )));
    }
    Ok(from_snapshot)
}

/// Whether the state store's content results from entries of this log, so that replay can continue
/// from it.
enum StoreConsistency {
    Consistent,
    Inconsistent,
}

/// Decides whether replay can continue from `stored`, the content of the state store.
fn check_store_against_log(
    log: &LogStore,
    bounds: LogBounds,
    stored: &AppliedState,
    snapshot: &AppliedState,
) -> Result<StoreConsistency, Error> {
    if stored.last < bounds.purged || stored.last < snapshot.last {
        // The stored state is too old to replay from, or older than the snapshot.
        return Ok(StoreConsistency::Inconsistent);
    }
    if stored.last == bounds.purged || stored.last == snapshot.last {
        return Ok(StoreConsistency::Consistent);
    }
    let Some(last) = stored.last else { return Ok(StoreConsistency::Consistent) };
    let end = bounds.last.map_or(0, |log_id| log_id.index + 1);
    if last.index >= end {
        return Ok(StoreConsistency::Inconsistent);
    }
    let log_entry = log.entry(last.index).map_err(|error| Error::Corrupt(error.to_string()))?;
    Ok(if log_entry.is_some_and(|entry| entry.log_id == last) {
        StoreConsistency::Consistent
    } else {
        StoreConsistency::Inconsistent
    })
}

/// The parts of a running member that the node needs besides openraft.
pub(super) struct Running {
    /// The openraft instance.
    pub(super) raft: Raft,
    /// This member's part in elections.
    pub(super) voter: Arc<Voter>,
    /// The addresses and last responses of the other members.
    pub(super) contacts: Arc<Contacts>,
    log: LogStore,
    machine: Machine,
    /// The writer threads, which the shutdown joins.
    pub(super) threads: Threads,
    disk_retry: DiskFullRetry,
    stop_file: StopFile,
}

impl Member {
    /// Gives the parts to the engine, and starts it on the current runtime.
    pub(super) async fn run(self, options: &MetadataOptions) -> Result<Running, String> {
        let timing = options.timing;
        let Self { log, machine, threads, disk_retry, trust, stop, publisher } = self;
        log.attach(publisher, timing.overdue());
        let contacts = Arc::new(Contacts::default());
        let network = Network {
            peers: Arc::clone(&options.peers),
            log: log.view(),
            clock: Arc::clone(&options.clock),
            contacts: Arc::clone(&contacts),
            timing,
            disk_retry: disk_retry.clone(),
            flags: Arc::default(),
        };
        let node = raft_id(options.node_id);
        let raft = Raft::start(options, network.clone(), log.clone(), machine.clone()).await?;
        let voter = Voter::new(node, raft.clone(), network, trust, stop);
        let stop_file = StopFile::of(options);
        Ok(Running { raft, voter, contacts, log, machine, threads, disk_retry, stop_file })
    }
}

impl Running {
    /// A read-only view of the log.
    pub(super) fn log(&self) -> LogView {
        self.log.view()
    }

    /// Writes a checkpoint that makes the next start fast. From now on, no write waits for disk
    /// space.
    pub(super) async fn checkpoint(&self) -> io::Result<()> {
        self.disk_retry.stop_waiting();
        self.machine.flush_store().await;
        self.log.checkpoint().await
    }

    /// Returns a closure that records a clean stop on disk, if this member's files can be trusted.
    /// Get the closure while the engine runs, and call it once the threads have ended.
    pub(super) fn clean_stop_writer(
        &self,
        version: MetadataVersion,
    ) -> Option<impl FnOnce() + use<>> {
        let voter = Arc::clone(&self.voter);
        let file = self.stop_file.clone();
        CleanStop::is_recorded(version, voter.is_faulty()).then_some(move || {
            let stop = voter.cold_start.next_stop(voter.log(), voter.network.clock.now());
            if let Some(Err(error)) = stop.map(|stop| file.write(stop)) {
                purlin_base::warn!(%error, "after the next start, the quorum may wait for absent nodes");
            }
        })
    }
}

#[cfg(test)]
mod tests;
