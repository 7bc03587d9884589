//! Reads without a quorum.
