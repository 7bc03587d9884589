//! Decides what the other end of a connection may do.
//!
//! [`tls`] and [`login`] authenticate clients, [`trust`] authenticates nodes, and [`access`]
//! applies ACLs and quotas.
//!
//! Secrets never reach logs, metrics or error messages. All cryptography comes from libraries.

pub mod access;
pub mod limits;
pub mod login;
pub mod tls;
pub mod trust;

/// Bytes from the system's secure generator.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("invariant: the system has a random generator");
    bytes
}
