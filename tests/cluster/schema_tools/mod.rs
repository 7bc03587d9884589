//! `purlin schema`, and schemas and queues in `produce` and `consume`.

mod commands;
mod csv;
mod exports;
mod import;
mod layout;
mod numbers;
mod outside;
mod page;
mod queue;
mod records;
mod typed;

use crate::common::script::{ACTIONS, RegistryNode, SMALL, Shell};

/// An Avro record with a required `id`, and these further fields.
fn record(name: &str, fields: &str) -> String {
    format!(
        r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"long"}}{fields}]}}"#
    )
}

const NOTE: &str = r#",{"name":"note","type":"string","default":""}"#;
