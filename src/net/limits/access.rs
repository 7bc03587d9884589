//! Limits of ACLs, users, quotas and the audit log.

pub(crate) use purlin_base::limits::access::CHANGES_PER_REQUEST_MAX;
pub(crate) use purlin_security::limits::access::NAME_BYTES_MAX;

const _: () = assert!(
    CHANGES_PER_REQUEST_MAX * (3 * NAME_BYTES_MAX + 64) <= super::METADATA_ENTRY_BYTES_MAX,
    "a request fits into one Raft entry"
);
