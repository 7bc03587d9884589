//! Limits of listeners, TLS and SASL.
