//! Connectors: pipelines between topics, files and PostgreSQL, run as a client.
