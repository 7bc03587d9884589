//! The client of an object store. It is built again when a file with credentials changes, or when
//! the store turns out to need checksums or to refuse bulk deletes.

use super::BucketUrl;
use super::credentials::{CloudStore, ConnectOptions, Settings};
use super::redact::redacted;
use object_store::ObjectStore;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bulk deletes are turned off after this many in a row have failed although single deletes worked.
const BULK_DELETE_FAILURES_MAX: u32 = 3;
/// Shortest time between two readings of the files that hold keys.
const KEY_FILES_CHECK_MS: u64 = 1_000;

pub(super) struct Client {
    store: Arc<dyn ObjectStore>,
    /// The credentials to remove from errors, because stores quote the request that they reject.
    secrets: Vec<String>,
    /// What the client is built from, or `None` if it is never built again.
    source: Option<ClientSource>,
    /// How many bulk deletes in a row have failed where single ones worked.
    bulk_failures: u32,
}

/// What is needed to build a cloud store's client again.
struct ClientSource {
    store: Arc<dyn CloudStore>,
    url: BucketUrl,
    options: ConnectOptions,
    settings: Settings,
    /// When the files with credentials were last checked.
    keys_checked_at: Instant,
}

impl Client {
    /// A client that is never built again, for a local directory or a test.
    pub(super) fn fixed(store: Arc<dyn ObjectStore>, secrets: Vec<String>) -> Self {
        Self { store, secrets, source: None, bulk_failures: 0 }
    }

    pub(super) fn new(
        url: &BucketUrl,
        options: ConnectOptions,
        settings: Settings,
    ) -> Result<Self, String> {
        let secrets = settings.secrets();
        let store = settings.build(url, options).map_err(|cause| redacted(cause, &secrets))?;
        let source = ClientSource {
            store: Arc::clone(&store),
            url: url.clone(),
            options,
            settings,
            keys_checked_at: Instant::now(),
        };
        Ok(Self { store, secrets, source: Some(source), bulk_failures: 0 })
    }

    pub(super) fn secrets(&self) -> &[String] {
        &self.secrets
    }

    /// Reads the files with credentials if that is due, and rebuilds the client if they changed.
    fn reread_keys(&mut self) {
        let interval = Duration::from_millis(KEY_FILES_CHECK_MS);
        if self.source.as_ref().is_some_and(|source| source.keys_checked_at.elapsed() >= interval) {
            self.change(Settings::reread_files);
        }
    }

    pub(super) fn store(&mut self) -> Arc<dyn ObjectStore> {
        self.reread_keys();
        Arc::clone(&self.store)
    }

    /// The cloud store with current keys, or `None` for a local directory.
    pub(super) fn cloud(&mut self) -> Option<Arc<dyn CloudStore>> {
        self.reread_keys();
        self.source.as_ref().map(|source| Arc::clone(&source.store))
    }

    /// Whether bulk deletes are on, which is so if turning them off would change the settings.
    pub(super) fn deletes_in_bulk(&self) -> bool {
        self.settings_if_changed(Settings::disable_bulk_deletes).is_some()
    }

    pub(super) fn note_bulk_success(&mut self) {
        self.bulk_failures = 0;
    }

    /// Notes that a bulk delete failed where single deletes worked. A brief outage looks the same,
    /// so only repeated failures turn bulk deletes off.
    pub(super) fn note_bulk_failure(&mut self) {
        self.bulk_failures = self.bulk_failures.saturating_add(1);
        if self.bulk_failures >= BULK_DELETE_FAILURES_MAX {
            self.change(Settings::disable_bulk_deletes);
        }
    }

    /// Returns the settings with `change` applied, or `None` if it makes no difference.
    fn settings_if_changed(&self, change: impl FnOnce(&mut Settings)) -> Option<Settings> {
        let current = &self.source.as_ref()?.settings;
        let mut settings = current.clone();
        change(&mut settings);
        (settings != *current).then_some(settings)
    }

    /// Builds a client with the changed settings. `None` if they are the same or unusable.
    pub(super) fn changed(&self, change: impl FnOnce(&mut Settings)) -> Option<Self> {
        let source = self.source.as_ref()?;
        let mut next =
            Self::new(&source.url, source.options, self.settings_if_changed(change)?).ok()?;
        // Requests in flight still use the old secrets, so their errors must be redacted too.
        next.secrets.extend(source.settings.secrets());
        next.bulk_failures = self.bulk_failures;
        Some(next)
    }

    /// Applies `change` to the settings, and builds the client again. The client stays as it is if
    /// the new settings are unusable.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Settings)) {
        let Some(source) = &mut self.source else { return };
        source.keys_checked_at = Instant::now();
        if let Some(next) = self.changed(change) {
            *self = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Location;
    use super::*;

    #[test]
    fn only_failures_in_a_row_end_bulk_deletes() {
        let Ok(Location::Bucket(url)) = Location::parse("s3://bucket/prod".into()) else {
            panic!("not a bucket");
        };
        // No request is sent.
        let variables = [
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = Settings::read(url.provider, variables.into_iter()).unwrap();
        let options = ConnectOptions { instance_credentials: false, retry_timeout: Duration::ZERO };
        let mut client = Client::new(&url, options, settings).unwrap();

        (1..BULK_DELETE_FAILURES_MAX).for_each(|_| client.note_bulk_failure());
        client.note_bulk_success();
        (1..BULK_DELETE_FAILURES_MAX).for_each(|_| client.note_bulk_failure());
        assert!(client.deletes_in_bulk());
        // The count outlives a change of another setting.
        client.change(Settings::enable_upload_checksums);
        client.note_bulk_failure();
        assert!(!client.deletes_in_bulk());
    }
}
