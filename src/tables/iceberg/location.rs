//! The table that a pipeline file names: by its URL, or by its name in a catalog.

use super::Table;
use super::catalog::{Catalog, NewTable, PRUNE_PROPERTY};
use super::directory::Directory;
use super::rest::{Login, Rest, RestSettings};
use super::retention::{AGE_PROPERTY, COUNT_AUTO, COUNT_PROPERTY, DAY_MS};
use super::view::Access;
use crate::commit::Instance;
use crate::store::{Store, parse_url};
use crate::types::{PartitionSpec, Schema};
use purlin_connect::connect::{Error, Reply, Settings};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Clones are one instance of the pipeline. It prints without secrets.
#[derive(Clone)]
pub(crate) struct Location {
    place: Place,
    instance_credentials: bool,
    instance: Instance,
}

#[derive(Clone)]
enum Place {
    Directory(String),
    Catalog(Arc<RestSettings>),
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Directory(url) => out.write_str(url),
            Place::Catalog(rest) => write!(out, "{} in {}", rest.name(), rest.url),
        }
    }
}

impl Location {
    pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Self, Error> {
        let place = match (settings.string("url")?, RestSettings::parse(settings)?) {
            (Some(url), None) => {
                Place::Directory(parse_url(&url).map_err(|cause| settings.invalid("url", cause))?)
            }
            (None, Some(rest)) => Place::Catalog(Arc::new(rest)),
            (Some(_), Some(_)) => {
                return Err(settings
                    .invalid("url", "does not go with `catalog`, which knows where the table is"));
            }
            (None, None) => {
                return Err(
                    settings.missing("url", "url = \"s3://lake/orders\"; or `catalog` and `table`")
                );
            }
        };
        let instance_credentials = settings.boolean("instance_credentials")?.unwrap_or(false);
        Ok(Self { place, instance_credentials, instance: Instance::default() })
    }

    pub(crate) fn has_catalog(&self) -> bool {
        matches!(self.place, Place::Catalog(_))
    }

    fn open<'a>(
        &'a self,
        pipeline: &'a str,
        new: Option<&'a NewTable>,
    ) -> Reply<'a, Option<Table>> {
        Box::pin(async move {
            let (store, catalog): (_, Box<dyn Catalog>) = match &self.place {
                Place::Directory(url) => {
                    let store = Store::new(self.instance_credentials);
                    (store.clone(), Box::new(Directory::new(&store, url, &self.instance)))
                }
                Place::Catalog(settings) => {
                    let rest =
                        Rest::connect(settings, self.instance_credentials, &self.instance).await?;
                    (rest.store().clone(), Box::new(rest))
                }
            };
            let (instance, name) = (self.instance.clone(), format!("table {self}"));
            Table::open(
                Access { catalog, store, instance, name, pipeline: pipeline.to_owned() },
                new,
            )
            .await
        })
    }

    /// `None` if there is no such table. Changes nothing.
    pub(crate) async fn load(&self, pipeline: &str) -> Result<Option<Table>, Error> {
        self.open(pipeline, None).await
    }

    /// Creates the table unless it exists. Its field ids may differ from those of `schema`.
    pub(crate) async fn create(
        &self,
        pipeline: &str,
        schema: &Schema,
        spec: &PartitionSpec,
        properties: &BTreeMap<String, String>,
    ) -> Result<Table, Error> {
        let new = NewTable {
            schema: schema.clone(),
            spec: spec.clone(),
            properties: with_defaults(properties),
        };
        let table = self.open(pipeline, Some(&new)).await?;
        table.ok_or_else(|| Error::Outage(format!("table {self} was created, but cannot be found")))
    }

    /// Drops the pipeline's offsets, and fences its instances. The rows stay.
    pub(crate) async fn forget(&self, pipeline: &str) -> Result<(), Error> {
        match self.load(pipeline).await? {
            Some(table) => table.forget().await,
            None => Ok(()),
        }
    }

    /// SQL with which DuckDB reads the table.
    pub(crate) fn query(&self) -> String {
        let literal = |text: &str| format!("'{}'", text.replace('\'', "''"));
        match &self.place {
            Place::Directory(url) => format!(
                "SELECT * FROM iceberg_scan({})",
                literal(url.trim_start_matches("file://"))
            ),
            Place::Catalog(rest) => {
                let login = match rest.login {
                    Login::None => "AUTHORIZATION_TYPE 'none'",
                    Login::Token(_) => "TOKEN '…'",
                    Login::Client { .. } => "CLIENT_ID '…', CLIENT_SECRET '…'",
                    Login::Sigv4 { .. } => "AUTHORIZATION_TYPE 'sigv4'",
                };
                format!(
                    "ATTACH {} AS lake (TYPE iceberg, ENDPOINT {}, {login}); SELECT * FROM lake.\"{}\".\"{}\"",
                    literal(rest.warehouse.as_deref().unwrap_or_default()),
                    literal(&rest.url),
                    rest.namespace.join("."),
                    rest.table
                )
            }
        }
    }
}

/// The properties of a new table.
pub(super) fn with_defaults(given: &BTreeMap<String, String>) -> Value {
    let mut all = json!({ AGE_PROPERTY: DAY_MS.to_string(), PRUNE_PROPERTY: "true", "write.parquet.compression-codec": "zstd" });
    // An age that the user has chosen is not cut short.
    if !given.contains_key(AGE_PROPERTY) {
        all[COUNT_PROPERTY] = COUNT_AUTO.into();
    }
    for (key, value) in given {
        all[key] = value.as_str().into();
    }
    all
}
