//! The metadata quorum on slow disks.
