//! One node: its process, its disk, and what a start concludes from that disk.

use super::planned::Stop;
use super::storage::{Storage, offset};
use super::world::Image;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use purlin_metadata::state::recovery::{Departures, Provenance, Trust};
use purlin_replication::replica::fast_path::{self, Tally};
use purlin_replication::replica::seal::HandoverState;
use purlin_replication::replica::{self, IsrProposal};

/// How far a process has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Life {
    Down,
    /// It votes, and waits for a controller.
    Starting,
    /// Its metadata does not show the registration yet.
    Registered,
    /// It has opened its log.
    Open,
}

/// The files beside the log.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Checkpoint {
    pub high_watermark: Offset,
    registration: Option<BrokerEpoch>,
    is_incomplete: bool,
    is_suspect: bool,
    clean_stop: Option<CleanStop>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CleanStop {
    /// Where the log ended, if the run could vouch for it.
    end: Option<Offset>,
    peers: Vec<NodeId>,
}

/// What the next start learns of a lost tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trace {
    Nothing,
    /// Recovery discards bytes, as after a torn write.
    Discard,
    /// The log ends below an offset that is known to have been durable.
    Loss,
}

/// What ends with a process.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Process {
    /// `None` while the node is no replica, or has stepped aside.
    pub replica: Option<replica::State>,
    /// What a leader has heard since its last step.
    pub tally: Option<Tally>,
    pub handover: HandoverState,
    pub provenance: Provenance,
    pub departures: Departures,
    /// What was proposed last, to be sent again while nobody answered.
    pub proposal: Option<IsrProposal>,
    /// The leaderless epoch for which its report is under way, or with the controller.
    pub reported: Option<LeaderEpoch>,
    pub has_stepped_aside: bool,
    pub was_reopened: bool,
    pub stop: Option<Stop>,
}

impl Process {
    /// The replica as it will be once it has taken what its tally holds.
    pub fn settled(&self) -> Option<replica::State> {
        let mut replica = self.replica.clone()?;
        let flushed = self.tally.as_ref().map(Tally::flushed);
        fast_path::settle(&mut replica, self.tally.clone().as_mut(), flushed, &mut Vec::new());
        Some(replica)
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Node {
    pub id: NodeId,
    pub life: Life,
    pub incarnation: u8,
    /// What its last registration was answered with.
    pub broker_epoch: BrokerEpoch,
    pub storage: Storage,
    pub checkpoint: Checkpoint,
    /// A disk image.
    pub copy: Option<(Storage, Checkpoint)>,
    pub process: Process,
    /// Counts its calls to the controller: only the last one is still waited for.
    pub call: u8,
    /// Which image it has applied.
    pub image: usize,
}

impl Node {
    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            life: Life::Starting,
            incarnation: 0,
            broker_epoch: BrokerEpoch::NONE,
            storage: Storage::default(),
            checkpoint: Checkpoint {
                high_watermark: Offset::ZERO,
                registration: None,
                is_incomplete: false,
                is_suspect: false,
                clean_stop: None,
            },
            copy: None,
            process: Process::default(),
            call: 0,
            image: 0,
        }
    }

    /// Whether the process runs that the metadata names.
    pub fn is_registered(&self) -> bool {
        self.life >= Life::Registered
    }

    pub fn replica(&self) -> Option<&replica::State> {
        self.process.replica.as_ref()
    }

    pub fn high_watermark(&self) -> Offset {
        self.replica().map_or(self.checkpoint.high_watermark, replica::State::high_watermark)
    }

    pub fn has_stopped_cleanly(&self) -> bool {
        self.checkpoint.clean_stop.is_some()
    }

    /// The steps of `Reconciler::open_stored`. Returns whether it has noticed a rollback.
    pub fn open(&mut self, image: &Image) -> bool {
        let checkpoint = &mut self.checkpoint;
        let provenance = &mut self.process.provenance;
        let is_rolled_back = image.state.is_rolled_back(self.id, checkpoint.registration);
        if checkpoint.is_incomplete || is_rolled_back {
            provenance.note_loss();
        }
        if checkpoint.is_suspect {
            provenance.note_discard();
        }
        if let Some(stop) = checkpoint.clean_stop.take().filter(|_| !is_rolled_back) {
            self.process.departures.resume(stop.peers);
            if stop.end == Some(self.storage.end()) {
                provenance.note_clean_stop();
            }
        }
        checkpoint.registration = Some(self.broker_epoch);
        self.life = Life::Open;
        self.store_provenance();
        is_rolled_back
    }

    /// Doubts outlive the process.
    pub fn store_provenance(&mut self) {
        self.checkpoint.is_incomplete = self.process.provenance.trust() == Trust::Incomplete;
        self.checkpoint.is_suspect = self.process.provenance.is_suspect();
    }

    /// The steps of `Reconciler::record_clean_stop`.
    pub fn close(&mut self) {
        self.storage.flush();
        self.checkpoint.high_watermark = self.high_watermark();
        self.checkpoint.clean_stop = Some(CleanStop {
            end: self.process.provenance.is_clean_stop_proof().then(|| self.storage.end()),
            peers: self.process.departures.not_failed(),
        });
        self.end_process();
    }

    /// The power goes, and `kept` of the unflushed records are there afterwards.
    pub fn lose_power(&mut self, kept: usize, is_checkpointed: bool) {
        if is_checkpointed {
            self.checkpoint.high_watermark = self.high_watermark();
        }
        self.storage.lose_power(kept);
        self.checkpoint.clean_stop = None;
        self.limit_checkpoint();
        self.end_process();
    }

    /// Takes an image of what is on the disk.
    pub fn take_copy(&mut self) {
        let mut storage = self.storage.clone();
        storage.lose_power(0);
        self.copy = Some((storage, self.checkpoint.clone()));
    }

    pub fn roll_back(&mut self) {
        (self.storage, self.checkpoint) = self.copy.take().expect("a copy");
        self.limit_checkpoint();
    }

    /// Only `kept` of its durable records are left.
    pub fn lose_tail(&mut self, kept: usize, trace: Trace) {
        self.storage.truncate(offset(kept));
        self.checkpoint.is_suspect |= trace == Trace::Discard;
        self.checkpoint.is_incomplete |= trace == Trace::Loss;
        self.limit_checkpoint();
    }

    /// A stored high watermark counts only as far as the log reaches.
    pub fn limit_checkpoint(&mut self) {
        self.checkpoint.high_watermark = self.checkpoint.high_watermark.min(self.storage.end());
    }

    fn end_process(&mut self) {
        self.life = Life::Down;
        self.process = Process::default();
    }
}
