//! Third-party clients without a quorum.
