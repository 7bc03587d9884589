//! One row of a table of settings: its definition, its properties and its typed key.

pub(crate) mod definition;
pub(crate) mod key;
pub(crate) mod setting;
