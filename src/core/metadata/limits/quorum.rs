//! Bounds of quorum fault handling and of connection budgets.

/// Leases after which a metadata write is overdue, and a heartbeat or survey is abandoned.
pub(crate) const OVERDUE_LEASES: u32 = 5;

/// On a disk that is always slow, a write is overdue after this many times the previous one's time.
pub(crate) const OVERDUE_WRITES: u32 = 8;

/// Cap on the write time that timeouts adapt to.
pub(crate) const WRITE_TIME_MS_MAX: u64 = 1_000;

/// Leases that a restarted voter waits for the other voters before it trusts its own files.
pub(crate) const RESTART_LEASES: u32 = 8;

/// A start after a clean stop skips one term for each such time since the stop.
pub(crate) const SKIPPED_TERM_MS: u64 = 500;

/// Terms that are skipped at that rate: six days' worth. As many again follow ever more slowly.
pub(crate) const SKIPPED_TERMS_MAX: u64 = 1 << 20;

/// A candidate that does not go by the clock skips a random number of terms, up to this.
pub(crate) const RANDOM_TERMS_MAX: u64 = 4_096;

/// How long a node that has diverged tries to tell the controller, before it gives up its start.
pub(crate) const DIVERGENCE_REPORT_MS_MAX: u64 = 30_000;

/// Leases for which a follower believes a leader that responds to surveys but sends nothing.
pub(crate) const BUSY_LEADER_LEASES: u32 = 12;

/// How often an election timeout doubles.
pub(crate) const ELECTION_DOUBLINGS_MAX: u32 = 4;

/// Surveys in which a voter leaves the election to one with a longer log.
pub(crate) const DEFERRALS_MAX: u32 = 3;

/// Pause between two surveys, and the first wait for late responses to one.
pub(crate) const SURVEY_PAUSE_MS: u64 = 40;

/// Calls for one piece of a snapshot, before the transfer begins again.
pub(crate) const PIECE_ATTEMPTS_MAX: u32 = 5;

/// Retries of a metadata flush that found no free descriptor; about a minute's worth.
pub(crate) const FLUSH_RETRIES_MAX: u32 = 300;

/// Corrupt metadata logs that are kept for inspection.
pub(crate) const QUARANTINED_LOGS_MAX: usize = 3;

/// Bytes of a corrupt entry in which repair searches for one flipped bit.
pub(crate) const BIT_SEARCH_BYTES_MAX: usize = 16 * 1024;

/// Free space below which a node runs without sled, which handles a full disk badly.
pub(crate) const STATE_STORE_FREE_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Milliseconds by which the controller's own session is shorter than the others, at most.
pub(crate) const CONTROLLER_SESSION_CUT_MS_MAX: u64 = 300;

/// How long a removed node gets to apply its removal. Less than one attempt to register.
pub(crate) const REMOVAL_NOTICE_MS_MAX: u64 = 2_000;

/// Sessions of silence after which a voter loses its vote. A crashed process restarts sooner.
pub(crate) const SILENT_VOTER_SESSIONS: u64 = 20;

/// The cap on that silence, in milliseconds, for clusters with long sessions.
pub(crate) const SILENT_VOTER_MS_MAX: u64 = 40_000;

/// Milliseconds for which the first controller after an outage waits for a voter to boot.
pub(crate) const LATE_VOTER_MS: u64 = 5 * 60 * 1_000;

/// Leases after which a leader steps down if the successor that it named has not taken over.
pub(crate) const TRANSFER_LEASES: u32 = 2;

/// Milliseconds between two handovers that a drained controller begins by itself.
pub(crate) const YIELD_PAUSE_MS: u64 = 30_000;
