//! Limits of certificates and join tokens.

pub(crate) use purlin_security::limits::trust::CA_LIFETIME_S;
pub(crate) use purlin_server::limits::trust::TOKEN_LIFETIME_S_MAX;

const DAY_S: i64 = 24 * 60 * 60;

/// The last third of a lifetime must cover a check and the listeners' reload.
pub(crate) const CERTIFICATE_LIFETIME_S_MIN: i64 = 12;

/// Default lifetime of a join token.
pub(crate) const TOKEN_LIFETIME_S: i64 = DAY_S;
