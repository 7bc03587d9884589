//! Share groups: fetching and acknowledging.
