//! Credentials, certificates, ACL decisions and quotas.
//!
//! Secrets never reach logs, metrics or error messages. All cryptography comes from libraries.

pub(crate) mod access;
pub(crate) mod login;
pub(crate) mod tls;
pub(crate) mod trust;
