//! Faults of the metadata quorum and of connections, with real processes.
