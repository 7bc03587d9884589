//! Transactions through the Rust client and the command line.
