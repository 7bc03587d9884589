//! Limits of certificates and join tokens.
