//! Checks the files of a metadata Raft member against each other, to find out whether durable state
//! was lost.
//!
//! This module never writes. If the node then refuses to start, its files are unchanged, and show
//! the operator what to repair.

use super::checked_file::{self, FileError};
use super::segments::{self, Found, Scan};
use super::store::{AppliedState, Owner};
use super::{Error, rules, snapshots, vote};
use crate::messages::types::{LogId, Membership, Vote, raft_id};
use openraft::EntryPayload;
use purlin_base::env::disk::Disk;
use std::path::Path;

/// The name of an empty marker file. It exists from the discovery of lost state until the member
/// has caught up.
pub(super) const RECOVERING: &str = "recovering";

/// What a member's directory holds.
#[derive(Debug, Default)]
pub(super) struct Inspection {
    /// One message for each sign that durable state was lost.
    pub(super) faults: Vec<String>,
    /// Whether the `RECOVERING` file exists.
    pub(super) recovering: bool,
    /// The highest vote that the member is known to have had. It comes from the vote file, or from
    /// the leader id of an entry or a snapshot.
    pub(super) vote: Option<Vote>,
    /// The last entry that was purged from the log.
    pub(super) purged: Option<LogId>,
    /// The flush mark: entries below this index were durable.
    pub(super) flushed: u64,
    /// How far the log is intact.
    pub(super) log: Scan,
    /// The state in the newest intact snapshot.
    pub(super) snapshot: AppliedState,
    /// The names of the snapshot files that are corrupt.
    pub(super) corrupt_snapshots: Vec<String>,
    /// The newest Raft membership (the voters and learners) in any file.
    pub(super) membership: Membership,
}

impl Inspection {
    /// Inspects `dir`. `owner` has the ids of the cluster and the node that it should belong to.
    pub(super) fn of(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<Self, Error> {
        let recovering = disk.exists(&dir.join(RECOVERING)).map_err(Error::io(dir))?;
        let mut this = Self { recovering, ..Self::default() };
        let stored = this.value_or_note_fault("vote", vote::read_vote(disk, dir))?;
        let vote_is_corrupt = !this.faults.is_empty();
        this.vote = stored;
        this.purged = this.value_or_note_fault("purge mark", vote::read_purged(disk, dir))?;
        this.flushed = vote::flushed_hint(disk, dir)?.unwrap_or(0);
        this.read_snapshots(disk, &dir.join(snapshots::SNAPSHOT_DIR), owner)?;
        this.read_log(disk, dir, raft_id(owner.node_id))?;
        if let Some(proven) = this.vote.filter(|_| this.vote != stored && !vote_is_corrupt) {
            this.faults.push(format!(
                "the vote is {}, although the log has entries of term {}",
                if stored.is_some() { "of an earlier election" } else { "missing" },
                proven.leader_id.term
            ));
        }
        Ok(this)
    }

    /// Returns the value read from the file `name`. A corrupt file is recorded as a fault and
    /// yields `None`.
    fn value_or_note_fault<T>(
        &mut self,
        name: &str,
        read: Result<Option<T>, FileError>,
    ) -> Result<Option<T>, Error> {
        if let Err(FileError::Corrupt(what)) = &read {
            self.faults.push(format!("the {name} is corrupt: {what}"));
            return Ok(None);
        }
        read.map_err(|error| Error::file(name, error))
    }

    fn read_snapshots(&mut self, disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<(), Error> {
        let mut newest = None;
        let names = checked_file::list(disk, dir).map_err(Error::io(dir))?;
        for name in names.into_iter().filter(|name| name.ends_with(snapshots::SUFFIX)) {
            match snapshots::read_checking_name(disk, dir, &name) {
                Ok(item) => newest = item.or(newest),
                Err(FileError::Corrupt(_)) => self.corrupt_snapshots.push(name),
                Err(error) => return Err(Error::file(&name, error)),
            }
        }
        if let Some((meta, payload)) = newest {
            let state = snapshots::decode(owner.cluster_id, &payload).map_err(|what| {
                Error::Corrupt(format!("the newest snapshot does not fit meta.properties: {what}"))
            })?;
            let last = meta.last_log_id;
            let membership = meta.last_membership;
            self.note_evidence(last, Some(&membership));
            self.snapshot = AppliedState { last, membership, state };
        }
        Ok(())
    }

    fn read_log(&mut self, disk: &dyn Disk, dir: &Path, local_id: u64) -> Result<(), Error> {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let scan = segments::scan(disk, dir, first, |item| {
            let Found::Entry(entry) = item else { return };
            let id = entry.log_id;
            // This node wrote the entry as the leader, and a leader syncs each entry before it
            // writes the next. So all earlier entries were durable, even if a power loss or an
            // older Purlin release left the stored flush mark too low.
            if id.leader_id.node_id == local_id {
                self.flushed = self.flushed.max(id.index);
            }
            let membership = match entry.payload {
                EntryPayload::Membership(members) => Some(Membership::new(Some(id), members)),
                _ => None,
            };
            self.note_evidence(Some(id), membership.as_ref());
        });
        self.log = scan.map_err(Error::io(dir))?;
        if self.log.lacks_start || self.log.end < self.flushed {
            self.faults.push(format!(
                "the log is corrupt or missing from entry {} on, but {} entries were durable",
                self.log.end, self.flushed
            ));
        }
        Ok(())
    }

    /// Raises `vote` to that of the leader that wrote `entry`, and adopts `membership` if it is
    /// newer.
    fn note_evidence(&mut self, entry: Option<LogId>, membership: Option<&Membership>) {
        let leader = entry.map(|id| id.leader_id).filter(|leader| leader.term > 0);
        let proven = leader.map(|leader_id| Vote { leader_id, committed: false });
        if proven > self.vote {
            self.vote = proven;
        }
        if let Some(newer) =
            membership.filter(|candidate| candidate.log_id() > self.membership.log_id())
        {
            self.membership = newer.clone();
        }
    }

    /// Compares the files with `stored`, and adds any contradiction to `faults`. `stored` comes
    /// from the state store, which keeps the applied state on disk and so holds only committed
    /// entries.
    pub(super) fn compare(&mut self, stored: Option<&AppliedState>, local_id: u64) {
        let applied = stored.and_then(|stored| stored.last);
        self.note_evidence(applied, stored.map(|stored| &stored.membership));
        if let Some(purged) = self.purged
            && applied.max(self.snapshot.last) < self.purged
        {
            self.faults.push(format!("no intact snapshot reaches the log's start, {purged}"));
        }
        // The store has applied an entry beyond the log's end. That is a fault, unless this is a
        // sole voter whose log looks complete: the store might then belong to another history.
        if let Some(applied) = applied
            && applied.index >= self.log.end
            && Some(applied) > self.snapshot.last
            && (!self.log_looks_complete() || self.has_peers(local_id))
        {
            let end = self.log.end;
            self.faults.push(format!("entry {applied} was applied, but the log ends at {end}"));
        }
    }

    /// Whether the log ends with an intact entry, exactly at the flush mark.
    pub(super) fn log_looks_complete(&self) -> bool {
        self.log.broken_at.is_none() && self.log.last.is_some() && self.log.end == self.flushed
    }

    /// Whether the other voters can form a quorum, and so hold everything that was committed.
    pub(super) fn has_peers(&self, local_id: u64) -> bool {
        let voters = self.membership.membership().get_joint_config();
        self.recovering || rules::has_peers(local_id, voters, *self.membership.log_id(), self.vote)
    }

    /// Whether the directory shows no sign of use.
    pub(super) fn is_blank(&self) -> bool {
        self.faults.is_empty() && !self.recovering && self.vote.is_none() && self.log.end == 0
    }
}
