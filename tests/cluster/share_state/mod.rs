//! Share groups through failover, backup and restore.
