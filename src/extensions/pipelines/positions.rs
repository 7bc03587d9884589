//! The progress of a pipeline's source. The source's connector reports it, and the pipelines' state
//! topic stores it.

use std::collections::BTreeMap;

/// How far a source has been read, under keys that the source chooses. Describing the pipeline
/// shows them.
pub(crate) type Positions = BTreeMap<String, serde_json::Value>;

/// Changes to [`Positions`]. `None` removes a key.
pub(crate) type PositionChanges = BTreeMap<String, Option<serde_json::Value>>;
