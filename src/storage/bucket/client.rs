//! A store's client, which is built again when a key file changes or the store needs other requests.

use super::credentials::{CloudStore, ConnectOptions, Settings};
use super::{BucketUrl, redacted};
use crate::limits::bucket::KEY_FILES_CHECK_MS;
use object_store::ObjectStore;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) struct Client {
    store: Arc<dyn ObjectStore>,
    /// Removed from errors, because stores quote the request that they reject.
    secrets: Vec<String>,
    source: Option<Source>,
}

struct Source {
    store: Arc<dyn CloudStore>,
    url: BucketUrl,
    options: ConnectOptions,
    settings: Settings,
    checked: Instant,
}

impl Client {
    pub(super) fn fixed(store: Arc<dyn ObjectStore>, secrets: Vec<String>) -> Self {
        Self { store, secrets, source: None }
    }

    pub(super) fn new(
        url: &BucketUrl,
        options: ConnectOptions,
        settings: Settings,
    ) -> Result<Self, String> {
        let secrets = settings.secrets();
        let store = settings.build(url, options).map_err(|cause| redacted(cause, &secrets))?;
        let source = Source {
            store: Arc::clone(&store),
            url: url.clone(),
            options,
            settings,
            checked: Instant::now(),
        };
        Ok(Self { store, secrets, source: Some(source) })
    }

    pub(super) fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn reread_keys(&mut self) {
        let interval = Duration::from_millis(KEY_FILES_CHECK_MS);
        if self.source.as_ref().is_some_and(|it| it.checked.elapsed() >= interval) {
            self.change(Settings::reread_files);
        }
    }

    pub(super) fn store(&mut self) -> Arc<dyn ObjectStore> {
        self.reread_keys();
        Arc::clone(&self.store)
    }

    /// `None` for a directory.
    pub(super) fn cloud(&mut self) -> Option<Arc<dyn CloudStore>> {
        self.reread_keys();
        self.source.as_ref().map(|source| Arc::clone(&source.store))
    }

    /// Whether `change` makes a difference.
    pub(super) fn would_change(&self, change: impl FnOnce(&mut Settings)) -> bool {
        self.other_settings(change).is_some()
    }

    fn other_settings(&self, change: impl FnOnce(&mut Settings)) -> Option<Settings> {
        let current = &self.source.as_ref()?.settings;
        let mut settings = current.clone();
        change(&mut settings);
        (settings != *current).then_some(settings)
    }

    /// Another client, unless the new settings are the same or unusable.
    pub(super) fn changed(&self, change: impl FnOnce(&mut Settings)) -> Option<Self> {
        let source = self.source.as_ref()?;
        let mut next = Self::new(&source.url, source.options, self.other_settings(change)?).ok()?;
        // For the requests in flight.
        next.secrets.extend(source.settings.secrets());
        Some(next)
    }

    /// Keeps the client as it is if the new settings are unusable.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Settings)) {
        let Some(source) = &mut self.source else { return };
        source.checked = Instant::now();
        if let Some(next) = self.changed(change) {
            *self = next;
        }
    }
}
