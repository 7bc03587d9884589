//! The progress of a source, which connectors report and the state topic stores.

use std::collections::BTreeMap;

/// How far a source has been read, under keys of its own choice. `describe` shows them.
pub(crate) type Positions = BTreeMap<String, serde_json::Value>;

/// Changes to [`Positions`]. `None` removes a key.
pub(crate) type PositionChanges = BTreeMap<String, Option<serde_json::Value>>;
