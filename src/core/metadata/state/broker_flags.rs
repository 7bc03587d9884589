//! The configs with which an operator keeps leaders or replicas away from one broker.

use super::configs::ConfigMap;
use purlin_settings::broker::{CORDONED_LOG_DIRS, DRAIN, MAINTENANCE};
use purlin_settings::{Key, PerBroker, SingleLayer};

/// A view of one broker's own configs. The cluster's defaults do not count.
#[derive(Debug, Clone, Copy)]
pub struct BrokerFlags<'a>(Option<&'a ConfigMap>);

impl<'a> BrokerFlags<'a> {
    pub(super) fn new(configs: Option<&'a ConfigMap>) -> Self {
        Self(configs)
    }

    /// Whether the broker is being drained (`purlin.drain` or `purlin.maintenance`): it leads
    /// nothing that another in-sync replica can lead.
    #[must_use]
    pub fn is_draining(self) -> bool {
        self.is_set(DRAIN) || self.is_in_maintenance()
    }

    /// Whether the broker gets no new replicas at all (`cordoned.log.dirs`). It keeps leading the
    /// partitions that it has.
    #[must_use]
    pub fn is_cordoned(self) -> bool {
        CORDONED_LOG_DIRS.has(&SingleLayer(self.0), "*")
    }

    /// Whether an operator has announced the broker's downtime (`purlin.maintenance`), so that its
    /// replicas are not rebuilt on other brokers.
    pub(crate) fn is_in_maintenance(self) -> bool {
        self.is_set(MAINTENANCE)
    }

    fn is_set(self, flag: Key<bool, PerBroker>) -> bool {
        flag.given(&SingleLayer(self.0)) == Some(true)
    }
}
