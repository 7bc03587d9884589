//! The built-in CA, join tokens and node identities.
