//! Which keys the previous release accepts in `node.toml`, a node's saved settings. After a
//! rollback, that release would refuse to start if the file had any other key.

use super::split_listener_key;
use crate::broker::names;

/// The settings that the previous release lacks. This list is emptied with each release.
const ADDED: &[&str] = &[
    names::HTTP_ALLOWED_HOSTS,
    names::KAFKA_PROPERTIES_FILE,
    names::KEPT_SETTINGS,
    names::METADATA_VOTERS_TARGET,
    names::REPLICA_FETCH_MIN_BYTES,
    names::RPC_WITHOUT_LOGIN_ENABLE,
];

/// Whether the previous release knows `key`, which must be a key of the current release.
pub(super) fn accepts(key: &str) -> bool {
    !ADDED.contains(&split_listener_key(key).map_or(key, |(_, base_key)| base_key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BROKER;

    /// The number of broker settings in the previous release.
    const RELEASED: usize = 246;

    #[test]
    fn each_new_setting_is_listed() {
        let accepted = BROKER.iter().filter(|row| accepts(row.name())).count();
        assert_eq!(accepted, RELEASED, "add the new setting to `ADDED`");
    }
}
