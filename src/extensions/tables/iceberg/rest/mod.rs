//! A table in a catalog that speaks Iceberg's REST protocol.

mod credentials;
mod session;
mod settings;

pub(super) use settings::{Login, RestSettings};

use super::catalog::{Catalog, CommitOutcome, NewTable, PRUNE_PROPERTY};
use super::cursor::Cursor;
use super::metadata::{Metadata, UncheckedMetadata, Update, raw_members};
use crate::commit::WriterInstance;
use crate::store::{CredentialVendor, Store, Variables, is_below};
use credentials::StorageCredentials;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::sync::Mutex;
use purlin_pipelines::{Error, Reply};
use reqwest::StatusCode;
use serde_json::{Map, Value, json};
use session::{Response, Session};
use std::sync::Arc;
use tokio::time::Instant;

/// The characters that are percent-encoded in a part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The most old metadata files that are remembered for deletion. The list is bounded because the
/// table maintenance that deletes them may never run.
const OBSOLETE_METADATA_MAX: usize = 1_000;

/// The catalog client for one table.
pub(super) struct Rest {
    endpoint: Arc<Endpoint>,
    /// The object store that has the table's files.
    store: Store,
    /// Metadata files that this writer's commits have pushed out of the table's `metadata-log`. Not
    /// every catalog deletes them.
    obsolete_metadata: Vec<String>,
}

/// The connection to the catalog. The object store shares it, to get new storage credentials from
/// the catalog.
struct Endpoint {
    settings: Arc<RestSettings>,
    session: Session,
    /// The running instance of the pipeline that writes the table.
    instance: WriterInstance,
    /// The catalog's defaults, the pipeline's settings and the catalog's overrides, merged so that
    /// later ones win.
    config: Map<String, Value>,
    namespaces_url: String,
    tables_url: String,
    table_url: String,
    /// The storage credentials, and the time at which to renew them.
    storage_credentials: Mutex<(StorageCredentials, Instant)>,
}

fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn members(object: &Value) -> Map<String, Value> {
    object.as_object().cloned().unwrap_or_default()
}

impl Rest {
    pub(super) async fn connect(
        settings: &Arc<RestSettings>,
        instance_credentials: bool,
        instance: &WriterInstance,
    ) -> Result<Self, Error> {
        let session = Session::new(settings, instance_credentials, instance)?;
        let query = settings
            .warehouse
            .as_ref()
            .map(|warehouse| format!("?warehouse={}", percent_encode(warehouse)))
            .unwrap_or_default();
        let response = session.send(&format!("{}/v1/config{query}", settings.url), None).await?;
        let json = response.require_success("give its configuration")?.json();
        let mut config = members(&json["defaults"]);
        config.extend(settings.prefix.clone().map(|prefix| ("prefix".to_owned(), prefix.into())));
        config.extend(members(&json["overrides"]));

        // The catalog may override its URL, but not from `https` to `http`, which would expose the
        // login.
        let is_safe = |uri: &&str| {
            settings::http_url(uri)
                .is_ok_and(|url| url.scheme() == "https" || settings.url.starts_with("http:"))
        };
        let root = json["overrides"]["uri"]
            .as_str()
            .filter(is_safe)
            .unwrap_or(&settings.url)
            .trim_end_matches('/');
        let get = |key: &str| config.get(key).and_then(Value::as_str);
        let namespaces_url = match get("prefix").unwrap_or_default().trim_matches('/') {
            "" => format!("{root}/v1/namespaces"),
            prefix => format!("{root}/v1/{prefix}/namespaces"),
        };
        let levels: Vec<String> =
            settings.namespace.iter().map(|level| percent_encode(level)).collect();
        let tables_url = format!(
            "{namespaces_url}/{}/tables",
            levels.join(get("namespace-separator").unwrap_or("%1F"))
        );
        let endpoint = Arc::new(Endpoint {
            settings: Arc::clone(settings),
            session,
            instance: instance.clone(),
            config,
            namespaces_url,
            table_url: format!("{tables_url}/{}", percent_encode(&settings.table)),
            tables_url,
            storage_credentials: Mutex::new((StorageCredentials::default(), Instant::now())),
        });
        let store = Store::new(instance_credentials).with_vendor(endpoint.clone());
        Ok(Self { endpoint, store, obsolete_metadata: Vec::new() })
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }
}

impl Endpoint {
    /// Describes a request for an error message, as in "load table shop.orders".
    fn describe_action(&self, verb: &str) -> String {
        format!("{verb} table {}", self.settings.name())
    }

    fn needs_renewal(&self) -> bool {
        let (_, renew_at) = *self.storage_credentials.lock();
        renew_at <= Instant::now()
    }

    /// Whether the `error` of a 404 shows that there is no such table. A gateway sends a 404 while
    /// its catalog is down, so a table that was seen before is gone only if the error's type says
    /// so. For a table that was never seen, any error object is enough, because not every catalog
    /// gives a type, and trying to create a table is harmless.
    fn is_table_missing(&self, error: &Value) -> bool {
        let kind = error["type"].as_str().unwrap_or_default().replace('_', "").to_lowercase();
        ["nosuchtable", "nosuchnamespace"].iter().any(|name| kind.contains(name))
            || (error.is_object() && !self.instance.has_found_destination())
    }

    /// Loads the table from the catalog, and renews the storage credentials if that is due. Returns
    /// `None` if the table does not exist.
    async fn load(&self) -> Result<Option<Response>, Error> {
        let response = self.session.send_for_table(&self.table_url, None).await?;
        if response.status == StatusCode::NOT_FOUND
            && self.is_table_missing(&response.json()["error"])
        {
            return Ok(None);
        }
        let response = response.require_success(&self.describe_action("load"))?;
        // The response's storage credentials are taken only when renewal is due. Each load may
        // bring new ones, and each change of credentials costs new connections.
        if self.needs_renewal()
            && let Some(raw) = raw_members(&response.body)
        {
            let get = |key: &str| -> Value {
                raw.get(key)
                    .and_then(|value| serde_json::from_str(value.get()).ok())
                    .unwrap_or_default()
            };
            let mut storage_credentials = StorageCredentials {
                config: self.config.clone(),
                by_prefix: get("storage-credentials"),
            };
            let config = get("config");
            storage_credentials.config.extend(members(&config));
            if self.settings.requests_credentials == Some(false) {
                storage_credentials.drop_credentials();
            }
            if let Some(token) = config["token"].as_str() {
                self.session.use_token(token);
            }
            let renew_at =
                Instant::now() + storage_credentials.time_until_renewal(SystemClock.now().0);
            *self.storage_credentials.lock() = (storage_credentials, renew_at);
        }
        Ok(Some(response))
    }

    /// Parses and checks the table metadata in a response. `known` is an earlier version of it.
    fn parse_metadata(
        &self,
        response: &Response,
        known: Option<&Metadata>,
    ) -> Result<Metadata, Error> {
        let mut loaded = None;
        let read = Cursor::new(&response.body).object(&mut |key, cursor| {
            if key != "metadata" {
                return cursor.text().map(drop);
            }
            loaded = Some(UncheckedMetadata::read(cursor, known)?);
            Some(())
        });
        let loaded = read.and(loaded).ok_or_else(|| {
            Error::Outage(format!(
                "{} did not respond as an Iceberg catalog does",
                self.settings.url
            ))
        })?;
        Metadata::check(loaded)
            .map_err(|cause| Error::Fatal(format!("table {} {cause}", self.settings.name())))
    }

    /// Creates the namespace with its parents, unless it exists. Returns its location, if it has
    /// one.
    async fn create_namespace(&self) -> Result<Option<String>, Error> {
        let url =
            self.tables_url.strip_suffix("/tables").expect("invariant: `connect` appends that");
        // Any status but 404 counts as an existing namespace, because a login that may not read the
        // namespace may still be allowed to create tables.
        let loaded = self.session.send(url, None).await?;
        if loaded.status != StatusCode::NOT_FOUND {
            return Ok(loaded.json()["properties"]["location"].as_str().map(str::to_owned));
        }
        let levels = &self.settings.namespace;
        for depth in 1..=levels.len() {
            let body = json!({ "namespace": levels[..depth], "properties": {} });
            let response = self.session.send(&self.namespaces_url, Some(&body)).await?;
            if depth == levels.len() && response.status != StatusCode::CONFLICT {
                response.require_success(&self.describe_action("create the namespace of"))?;
            }
        }
        Ok(None)
    }
}

impl CredentialVendor for Endpoint {
    fn variables<'a>(&'a self, url: &'a str) -> Reply<'a, Variables> {
        Box::pin(async {
            if self.needs_renewal() {
                self.load().await?;
            }
            let (storage_credentials, _) = &*self.storage_credentials.lock();
            Ok(storage_credentials.variables(url))
        })
    }
}

/// The files at the start of `base`'s `metadata-log` that are no longer in that of `next`.
fn obsolete_metadata(base: &Metadata, next: &Metadata) -> Vec<String> {
    let file = |entry: &str| {
        Some(serde_json::from_str::<Value>(entry).ok()?["metadata-file"].as_str()?.to_owned())
    };
    let mut files = Vec::new();
    let oldest = next.list("metadata-log").first().copied().and_then(file);
    for url in base.list("metadata-log").into_iter().filter_map(file) {
        if Some(&url) == oldest.as_ref() {
            return files;
        }
        files.push(url);
    }
    // The two logs do not overlap, so it is unknown which files are obsolete.
    Vec::new()
}

impl Catalog for Rest {
    fn load<'a>(&'a mut self, known: Option<&'a Metadata>) -> Reply<'a, Option<Metadata>> {
        Box::pin(async move {
            self.endpoint
                .load()
                .await?
                .map(|loaded| self.endpoint.parse_metadata(&loaded, known))
                .transpose()
        })
    }

    fn create<'a>(&'a mut self, table: &'a NewTable) -> Reply<'a, ()> {
        Box::pin(async {
            let endpoint = &self.endpoint;
            let namespace_location = endpoint.create_namespace().await?;
            let mut body = json!({
                "name": endpoint.settings.table,
                "schema": table.schema.to_json(),
                "partition-spec": table.spec.to_json(),
                "properties": table.properties,
                "stage-create": false,
            });
            body["properties"]["format-version"] = "2".into();
            let settings = &endpoint.settings;
            if let Some(location) = &settings.location {
                body["location"] = location.as_str().into();
            }
            let mut response =
                endpoint.session.send_for_table(&endpoint.tables_url, Some(&body)).await?;
            // AWS Glue refuses a table without a location, so the request is repeated with a
            // location below that of the namespace.
            let has_location = settings.location.is_some();
            if let Some(parent) =
                namespace_location.filter(|_| response.is_invalid_request() && !has_location)
            {
                body["location"] =
                    format!("{}/{}", parent.trim_end_matches('/'), settings.table).into();
                response =
                    endpoint.session.send_for_table(&endpoint.tables_url, Some(&body)).await?;
            }
            if response.status == StatusCode::CONFLICT {
                return Ok(());
            }
            let advice = if has_location {
                ""
            } else {
                "; if the catalog needs a location, as Glue does, set `location`"
            };
            match (
                response.is_invalid_request(),
                response.require_success(&endpoint.describe_action("create")),
            ) {
                (true, Err(error)) => Err(Error::Fatal(format!("{error}{advice}"))),
                (_, result) => result.map(drop),
            }
        })
    }

    fn commit<'a>(
        &'a mut self,
        base: &'a Metadata,
        updates: &'a [Update],
    ) -> Reply<'a, CommitOutcome> {
        Box::pin(async {
            let endpoint = &self.endpoint;
            let mut body = base.commit_request(updates);
            body["identifier"] = json!({ "namespace": endpoint.settings.namespace, "name": endpoint.settings.table });
            let response = endpoint.session.send(&endpoint.table_url, Some(&body)).await?;
            if response.status == StatusCode::CONFLICT {
                return Ok(CommitOutcome::Raced);
            }
            let is_invalid_request = response.is_invalid_request();
            let had_no_effect = response.had_no_effect();
            let next = match response.require_success(&endpoint.describe_action("commit to")) {
                Err(error) if is_invalid_request => {
                    return Ok(CommitOutcome::Refused(error.to_string()));
                }
                Err(error) if had_no_effect => return Ok(CommitOutcome::Denied(error.to_string())),
                response => endpoint.parse_metadata(&response?, Some(base))?,
            };
            if self.obsolete_metadata.len() < OBSOLETE_METADATA_MAX {
                self.obsolete_metadata.extend(obsolete_metadata(base, &next));
            }
            Ok(CommitOutcome::Accepted(next))
        })
    }

    fn prune<'a>(&'a mut self, current: &'a Metadata) -> Reply<'a, ()> {
        Box::pin(async {
            let may_prune = current.flag(PRUNE_PROPERTY) == Some(true)
                && current.flag("gc.enabled") != Some(false);
            self.obsolete_metadata.retain(|url| {
                may_prune && is_below(url, current.string("location").trim_end_matches('/'))
            });
            self.store.remove(&self.obsolete_metadata).await?;
            self.obsolete_metadata.clear();
            Ok(())
        })
    }
}
