//! A client of the Confluent schema registry API.
//!
//! The cluster's own registry is reached through the Kafka port, with that connection's TLS and
//! login. Another registry is reached over HTTP, and gets only the login given for it.

mod api;
mod cache;

mod error;
mod external;
mod follow;
mod http;
pub mod import;
mod kafka;
mod transport;

pub use api::Config;
pub use api::Mode;
pub use api::Selector;
pub use api::Version;

pub use error::Error;
pub use error::optional;
pub use external::ExternalSettings;

use cache::Cache;
use purlin_base::env::spawn;
use purlin_client_core::Cluster;
use purlin_schema::{Reference, Schema, SchemaId, Source};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use transport::{Backend, Transport};

/// Returns the context in a subject name such as `:.context:name`. A context is a namespace with
/// schema ids of its own. The default one has an empty name.
fn context(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map_or("", |(name, _)| name)
}

/// Resolves the subject `name` relative to the subject `owner`. A name without a context gets the
/// owner's.
pub fn resolve_subject(owner: &str, name: &str) -> String {
    match (context(owner), name.starts_with(":.")) {
        ("", _) | (_, true) => name.to_owned(),
        (context_name, false) => format!(":.{context_name}:{name}"),
    }
}

/// One registry. Clones share connections and the cache of parsed schemas.
#[derive(Clone)]
pub struct Registry {
    transport: Arc<Transport>,
    cache: Arc<Cache>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    /// The cluster's registry, or [`Error::Absent`].
    pub async fn of_cluster(cluster: &Arc<Cluster>) -> Result<Self, Error> {
        let registry = Self::through(cluster);
        // A cluster may have a registry without advertising a URL for it, so a schema is requested
        // as a test. Even a refusal proves that the registry exists.
        if registry.url().await?.is_none() {
            match registry.source(SchemaId::Id(0)).await {
                Ok(_) | Err(Error::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(registry)
    }

    /// As [`Self::of_cluster`], but it sends nothing. If the cluster has no registry, the first
    /// request fails.
    pub fn through(cluster: &Arc<Cluster>) -> Self {
        Self::new(Backend::Kafka(kafka::Kafka::new(Arc::clone(cluster))))
    }

    /// Another registry. Reads the files that the settings name, but does not connect.
    pub fn outside(settings: &ExternalSettings) -> Result<Self, Error> {
        Ok(Self::new(Backend::Http(http::Http::new(settings)?)))
    }

    /// The registry of the node that this runs in.
    pub fn local(serve: transport::Local) -> Self {
        Self::new(Backend::Local(serve))
    }

    fn new(route: Backend) -> Self {
        Self { transport: Arc::new(Transport::new(route)), cache: Arc::default() }
    }

    /// Parses a schema of `subject`, with its references from this registry.
    pub async fn parse(&self, subject: &str, source: &Source) -> Result<Schema, Error> {
        Ok(self.parse_with_size(subject, source, false).await?.0)
    }

    /// As `parse`, for a schema that is yet to be registered, for which the rules are stricter.
    pub async fn parse_new(&self, subject: &str, source: &Source) -> Result<Schema, Error> {
        Ok(self.parse_with_size(subject, source, true).await?.0)
    }

    /// Fetches a schema's references and parses it. Also returns the total bytes of the texts.
    async fn parse_with_size(
        &self,
        owner: &str,
        source: &Source,
        is_new: bool,
    ) -> Result<(Schema, usize), Error> {
        let mut known: BTreeMap<Reference, Source> = BTreeMap::new();
        let mut missing_references = source.references.clone();
        // The parser runs after each round of fetches, rather than once at the end, because it
        // enforces the limits on the number and size of references, and so stops endless fetching.
        loop {
            for reference in std::mem::take(&mut missing_references) {
                let version = Selector::Number(reference.version);
                let referenced =
                    self.version(&resolve_subject(owner, &reference.subject), version, true).await;
                let mut referenced = referenced.map_err(|error| match error.is_not_found() {
                    true => Error::Invalid(
                        purlin_schema::Error::MissingReference(reference.clone()).to_string(),
                    ),
                    false => error,
                })?;
                // The references of a referenced schema are relative to that schema's context, so
                // they get its context as a prefix.
                for nested in &mut referenced.source.references {
                    if reference.subject.starts_with(":.") && !nested.subject.starts_with(":.") {
                        let context_name = context(&reference.subject);
                        nested.subject = format!(":.{context_name}:{}", nested.subject);
                    }
                }
                known.insert(reference, referenced.source);
            }
            let source = source.clone();
            let sources = known.clone();
            let bytes = sources.values().chain([&source]).map(|source| source.text.len()).sum();
            let parse = move || {
                let lookup = |reference: &Reference| sources.get(reference).cloned();
                match is_new {
                    true => Schema::parse(&source, &lookup),
                    false => Schema::parse_registered(&source, &lookup),
                }
            };
            match spawn::blocking("parse schema", parse).await {
                Some(Ok(schema)) => return Ok((schema, bytes)),
                Some(Err(purlin_schema::Error::MissingReference(reference)))
                    if !known.contains_key(&reference) =>
                {
                    missing_references.push(reference);
                }
                Some(Err(error)) => return Err(Error::Invalid(error.to_string())),
                None => return Err(Error::Invalid("the schema's parser failed".to_owned())),
            }
        }
    }

    /// The schema that a record names.
    pub async fn schema(&self, id: SchemaId) -> Result<Schema, Error> {
        if let Some(cached) = self.cache.get(id) {
            return cached;
        }
        let loaded = async { self.parse_with_size("", &self.source(id).await?, false).await };
        match loaded.await {
            Ok((schema, bytes)) => {
                self.cache.insert(id, schema.clone(), bytes);
                Ok(schema)
            }
            Err(error) if error.is_retriable() => Err(error),
            Err(error) => {
                self.cache.insert_miss(id, error.clone());
                Err(error)
            }
        }
    }
}
