//! Limits of the schema registry's server.

/// `metadata` and `ruleSet` of one schema.
pub(crate) const ANNOTATION_BYTES_MAX: usize = 256 * 1024;

/// A page of an export ends once it has this many bytes.
pub(crate) const EXPORT_PAGE_BYTES: usize = 1024 * 1024;

/// A request's body. JSON escapes can make a schema several times as large.
pub(crate) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A response's body. It must fit a frame between nodes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// A request, with its retries through a failover.
pub(crate) const REQUEST_MS_MAX: u64 = 10_000;

/// The pause between two attempts to reach the leader.
pub(crate) const RETRY_MS: u64 = 50;

/// The check that this node's metadata is current, while it lacks the topic.
pub(crate) const CATCH_UP_MS_MAX: u64 = 2_000;

/// A node's calls to the leader at once: this many reads, writes, and lookups for validation.
pub(crate) const CALLS_MAX: usize = 16;

/// Threads that parse and compare schemas for one user, and as many again for listings.
pub(crate) const COMPUTATIONS_MAX: usize = 2;

/// Registrations under subjects with the same hash take turns.
pub(crate) const SUBJECT_LOCKS: usize = 64;

/// Reasons in one compatibility verdict.
pub(crate) const MESSAGES_MAX: usize = 20;

/// HTTP connections. A new one replaces the one that was idle longest.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// The request line and headers. Each connection may buffer this much.
pub(crate) const HEAD_BYTES_MAX: usize = 56 * 1024;

/// HTTP bodies that are being read or handled.
pub(crate) const BODIES_MAX: usize = 32;

/// A TLS handshake, or the arrival of a body.
pub(crate) const TRANSFER_MS_MAX: u64 = 10_000;

/// An HTTP connection closes after this long without a response.
pub(crate) const IDLE_MS_MAX: u64 = 120_000;

/// How long a batch waits for the registry before its producer is told to retry.
pub(crate) const VALIDATION_MS_MAX: u64 = 2_000;

/// After such a wait, other batches fail at once for this long, so that a request with many
/// partitions waits only once.
pub(crate) const VALIDATION_PAUSE_MS: u64 = 250;

/// A known id is checked again after this long, which is how hard deletions reach the nodes.
pub(crate) const REVALIDATE_MS: u64 = 2_000;

/// How long a batch waits for that check. Without an answer the id stays valid.
pub(crate) const REVALIDATE_WAIT_MS: u64 = 100;

/// Known ids on one node. The cache is emptied when it is full.
pub(crate) const KNOWN_IDS_MAX: usize = 20_000;

/// The texts behind their parsed schemas.
pub(crate) const KNOWN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Subjects of one id that the record name strategies consider.
pub(crate) const SUBJECTS_PER_ID_MAX: usize = 1_000;

/// Ids that are looked up between two passes over a batch.
pub(crate) const LOOKUPS_PER_PASS_MAX: usize = 64;

/// Rejected records that a response names.
pub(crate) const REJECTED_RECORDS_MAX: usize = 100;

/// A batch that is decompressed for validation.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// CPU time for validating or recompressing one batch.
pub(crate) const BATCH_CPU_MS_MAX: u64 = 2_000;

/// Producers whose next batch must wait for one that they were told to retry.
pub(crate) const POSTPONED_MAX: usize = 10_000;

/// How long a failed request keeps the health finding, unless another one succeeds.
pub(crate) const FAILURE_SHOWN_MS: u64 = 30_000;
