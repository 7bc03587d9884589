//! Schemas on the command line and in pipelines.
