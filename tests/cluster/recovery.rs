//! Leader election after an outage, with real processes.
