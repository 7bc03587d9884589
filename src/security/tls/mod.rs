//! TLS configurations from PEM files, and streams that may be encrypted.
