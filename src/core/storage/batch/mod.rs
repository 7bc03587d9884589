//! Record batches as bytes: how they are validated, decoded and scanned.
//!
//! Nothing here depends on an open log, so appends, recovery and the offline tools share these
//! rules.

pub(crate) mod placeholder;
pub(crate) mod records;
pub(crate) mod scan;
pub(crate) mod validate;
