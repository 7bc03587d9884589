//! The limits that this crate uses.
