//! The settings and credentials for the object store that an Iceberg REST catalog hands out with a
//! table. This module does no I/O.

use crate::iceberg::metadata::items;
use crate::store::Variables;
use serde_json::{Map, Value};
use std::time::Duration;

/// Iceberg's properties, each with the environment variable that configures the same thing in the
/// store's client. If two properties set one variable, the later entry wins.
const VARIABLES: [(&str, &str); 8] = [
    ("s3.access-key-id", "AWS_ACCESS_KEY_ID"),
    ("s3.secret-access-key", "AWS_SECRET_ACCESS_KEY"),
    ("s3.session-token", "AWS_SESSION_TOKEN"),
    ("s3.endpoint", "AWS_ENDPOINT_URL"),
    ("client.region", "AWS_REGION"),
    ("s3.region", "AWS_REGION"),
    ("gcs.oauth2.token", "GOOGLE_BEARER_TOKEN"),
    ("adls.sas-token", "AZURE_STORAGE_SAS_KEY"),
];

/// The limits of the time until credentials are renewed. The upper limit is a third of the shortest
/// lifetime that AWS gives temporary credentials.
const RENEWAL_MS_MIN: i64 = 500;
const RENEWAL_MS_MAX: i64 = 300_000;

/// The properties with which the catalog grants access to one table's files.
#[derive(Default)]
pub(super) struct StorageCredentials {
    /// The properties that apply to all of the table's files.
    pub(super) config: Map<String, Value>,
    /// The table's `storage-credentials`: a list of properties that each apply below a URL prefix.
    pub(super) by_prefix: Value,
}

impl StorageCredentials {
    /// Keeps only the settings that say where the store is.
    pub(super) fn drop_credentials(&mut self) {
        self.by_prefix = Value::Null;
        self.config.retain(|key, _| key.ends_with(".endpoint") || key.ends_with(".region"));
    }

    /// The time until the credentials are renewed: half of what the first one to expire has left.
    pub(super) fn time_until_renewal(&self, now_ms: i64) -> Duration {
        let specific =
            items(&self.by_prefix).iter().filter_map(|grant| grant["config"].as_object());
        let ends =
            specific.chain([&self.config]).flatten().filter(|(key, _)| key.contains("expires-at"));
        let end_ms =
            ends.filter_map(|(_, value)| value.as_str()?.parse().ok()).min().unwrap_or(i64::MAX);
        Duration::from_millis(
            (end_ms.saturating_sub(now_ms) / 2)
                .clamp(RENEWAL_MS_MIN, RENEWAL_MS_MAX)
                .unsigned_abs(),
        )
    }

    /// The store's settings for `url`, under the names of environment variables. The properties of
    /// the longest matching prefix override `config`.
    pub(super) fn variables(&self, url: &str) -> Variables {
        let directory = format!("{url}/");
        let length = |grant: &&Value| {
            grant["prefix"].as_str().filter(|prefix| directory.starts_with(prefix)).map(str::len)
        };
        let closest = items(&self.by_prefix)
            .iter()
            .filter(|grant| length(grant).is_some())
            .max_by_key(length);
        let get = |key: &str| {
            closest.and_then(|grant| grant["config"].get(key)).or(self.config.get(key))?.as_str()
        };
        let mut variables = Variables::new();
        let mut set = |name: &str, value: Option<&str>| {
            if let Some(value) = value {
                variables.retain(|(other, _)| other != name);
                variables.push((name.to_owned(), value.to_owned()));
            }
        };
        for (key, name) in VARIABLES {
            set(name, get(key));
        }
        // An Azure URL has the form abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH.
        if let Some((_, host)) =
            url.split('/').nth(2).and_then(|authority| authority.split_once('@'))
        {
            let account = host.split('.').next().unwrap_or(host);
            set("AZURE_STORAGE_ACCOUNT_NAME", Some(account));
            set(
                "AZURE_STORAGE_SAS_KEY",
                [host, account].iter().find_map(|name| get(&format!("adls.sas-token.{name}"))),
            );
        }
        variables
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_longest_prefix_wins_and_the_first_expiry() {
        let by_prefix = json!([
            { "prefix": "s3://lake/a/", "config": { "s3.session-token": "a", "s3.session-token-expires-at-ms": "9000" } },
            { "prefix": "s3", "config": { "s3.session-token": "any" } },
            { "prefix": "abfss", "config": { "adls.sas-token.shop.example": "sas" } },
        ]);
        let storage_credentials = StorageCredentials {
            config: Map::from_iter([("client.region".into(), "r".into())]),
            by_prefix,
        };
        let values = |url| {
            storage_credentials
                .variables(url)
                .into_iter()
                .map(|(_, value)| value)
                .collect::<Vec<_>>()
        };
        assert_eq!(values("s3://lake/a/file"), ["a", "r"]);
        assert_eq!(values("s3://lake/ab"), ["any", "r"]);
        assert_eq!(values("abfss://lake@shop.example/a"), ["r", "shop", "sas"]);
        assert_eq!(storage_credentials.time_until_renewal(1000), Duration::from_secs(4));
    }
}
