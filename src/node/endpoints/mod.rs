//! Connects the HTTP port, the schema registry and the calls of other nodes to this node's services.

pub(crate) mod control;
pub(crate) mod delegation;
pub(crate) mod http;
pub(crate) mod http_topics;
pub(crate) mod registry;
