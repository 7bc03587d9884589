//! What the HTTP writers and readers of a run share.

use super::client::Client;
use crate::history::{Key, LogOffset};
use purlin_base::env::sync::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state that the HTTP clients of a torture run share.
#[derive(Debug)]
pub(crate) struct Http {
    pub(in crate::workload) client: Client,
    /// The highest offset acknowledged to an HTTP writer in each partition, which every reader must
    /// reach.
    pub(super) written: Mutex<BTreeMap<Key, LogOffset>>,
}

impl Http {
    pub(crate) fn new(client: Client) -> Arc<Self> {
        Arc::new(Self { client, written: Mutex::default() })
    }

    pub(in crate::workload) fn has_written(&self) -> bool {
        !self.written.lock().is_empty()
    }
}
