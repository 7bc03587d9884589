//! Limits of the write-ahead log.
