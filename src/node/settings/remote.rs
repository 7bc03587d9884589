//! Checks the settings of tiered storage. Sends no request, so an outage never stops a start.

use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
use purlin_bucket::{Bucket, ConnectOptions, Location, url_scheme};
use purlin_settings::broker::{
    REMOTE_INSTANCE_CREDENTIALS, REMOTE_LOG_STORAGE_SYSTEM_ENABLE, REMOTE_URL,
};
use purlin_settings::config::{Error, ResolvedSettings};
use purlin_tiering::name_credentials_setting;
use std::time::Duration;

const EXPECTED: &str =
    "expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH";

fn url(resolved: &ResolvedSettings) -> Option<&str> {
    resolved.config.broker.get(REMOTE_URL.name).filter(|url| !url.is_empty())
}

fn bad_value(resolved: &ResolvedSettings, key: &str, value: &str, reason: String) -> Error {
    let source_name = resolved.settings.get(key).map(|setting| setting.source_name.clone());
    let key = key.to_owned();
    let value = value.escape_debug().to_string();
    Error::BadValue { key, value, source_name: source_name.unwrap_or_default(), reason }
}

/// Returns an error if the tiered storage URL is malformed, or if
/// `remote.log.storage.system.enable=false` contradicts it.
pub(super) fn invalid(resolved: &ResolvedSettings) -> Option<Error> {
    let url = url(resolved)?;
    let is_valid = url_scheme(url).is_some()
        && url.len() <= CONFIG_VALUE_BYTES_MAX
        && !url.contains(['?', '#'])
        && Location::parse(url.into()).is_ok();
    if !is_valid {
        let (shown, advice) = if url.contains(['@', '?', '=']) {
            ("(hidden)", "; keys, region and endpoint come from environment variables")
        } else if url.contains('#') {
            (url, "; put the comment on a line of its own")
        } else if url.contains(['~', '$']) {
            (url, "; spell the path out, because ~ and variables are not expanded in a URL")
        } else {
            (url, "")
        };
        return Some(bad_value(resolved, REMOTE_URL.name, shown, format!("{EXPECTED}{advice}")));
    }
    (REMOTE_LOG_STORAGE_SYSTEM_ENABLE.get(&resolved.config.broker) == Some(false)).then(|| {
        let reason = format!("{REMOTE_URL} turns tiered storage on; remove one of the two");
        bad_value(resolved, REMOTE_LOG_STORAGE_SYSTEM_ENABLE.name, "false", reason)
    })
}

/// Refuses a URL as the data directory: `s3://bucket` would become the directory `s3:/bucket`. If
/// such a directory exists already, because an earlier release created it, it is accepted.
pub(super) fn url_as_data_dir(resolved: &ResolvedSettings) -> Option<Error> {
    let dir = &resolved.config.data_dir;
    let scheme = url_scheme(dir.to_str()?).filter(|_| !dir.exists())?;
    let reason = format!("it must be a local path; an object store belongs in {REMOTE_URL}");
    Some(bad_value(resolved, "data-dir", &format!("{scheme}://…"), reason))
}

/// Returns an error if the URL is valid, but this process cannot set up a client for the bucket
/// from its environment variables.
pub(super) fn unusable(resolved: &ResolvedSettings) -> Option<Error> {
    let url = url(resolved).filter(|_| invalid(resolved).is_none())?;
    let instance_credentials = REMOTE_INSTANCE_CREDENTIALS.get(&resolved.config.broker);
    let options = ConnectOptions { instance_credentials, retry_timeout: Duration::ZERO };
    let cause = Bucket::open(url, options).err()?;
    Some(bad_value(resolved, REMOTE_URL.name, url, name_credentials_setting(&cause)))
}
