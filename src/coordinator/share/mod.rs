//! The stored delivery state of share groups.
