//! A schema's reference to another schema in the registry.

use serde::{Deserialize, Serialize};

/// A schema's use of another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The Avro type's full name, the Protobuf import path, or the JSON `$ref`.
    pub name: String,
    /// The subject that holds the other schema.
    pub subject: String,
    /// Its version there.
    pub version: i32,
}
