//! The node's ports, the addresses that it advertises, and its links to other nodes.

pub(crate) mod admin_guard;
pub(crate) mod advertise;
pub(crate) mod links;
pub(crate) mod listeners;
pub(crate) mod ports;
pub(crate) mod replica_service;
pub(crate) mod web_ports;
