//! Bounds of share sessions, record locks and dead letters.
