//! Delivers a partition's records to the members of share groups.
