//! Backup and restore of a running cluster, as an ordinary client.
