//! Corrupt and missing files, with real processes.
