//! The Iceberg table that a pipeline file names: by its URL, or by its name in a catalog.

use super::Table;
use super::catalog::{Catalog, NewTable};
use super::directory::Directory;
use super::properties::{self, CatalogKind, with_defaults};
use super::rest::{Login, Rest, RestSettings};
use super::view::TableAccess;
use crate::commit::{CLOCK_TOLERANCE_MS, WriterInstance, format_skew};
use crate::store::{Store, is_below, parse_url};
use crate::types::{PartitionSpec, Schema};
use purlin_pipelines::{Error, Reply, Settings};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Where a table is. Clones share one `WriterInstance`, and so count as one writer. It prints
/// without secrets.
#[derive(Clone)]
pub(crate) struct Location {
    kind: LocationKind,
    /// The setting `instance_credentials`: whether the machine's own cloud credentials may be used.
    instance_credentials: bool,
    /// This process's identity as a writer of the table.
    instance: WriterInstance,
}

/// What a pipeline file says about a table's properties and its upkeep, which is the expiry of
/// snapshots and the deletion of unused files.
#[derive(Clone)]
pub(crate) struct TablePolicy {
    /// The properties that a new table gets.
    pub(crate) properties: BTreeMap<String, String>,
    /// Whether the sink does the table's upkeep.
    pub(crate) maintains: bool,
    /// Whether the sink also expires snapshots that other engines wrote. With `None`, it does so if
    /// the table's properties limit its history.
    pub(crate) expires_history: Option<bool>,
}

#[derive(Clone)]
enum LocationKind {
    /// A table without a catalog, at this URL.
    Directory(String),
    Catalog(Arc<RestSettings>),
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            LocationKind::Directory(url) => out.write_str(url),
            LocationKind::Catalog(rest) => write!(out, "{} in {}", rest.name(), rest.url),
        }
    }
}

impl Location {
    pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Self, Error> {
        let kind = match (settings.string("url")?, RestSettings::parse(settings)?) {
            (Some(url), None) => LocationKind::Directory(
                parse_url(&url).map_err(|cause| settings.invalid("url", cause))?,
            ),
            (None, Some(rest)) => LocationKind::Catalog(Arc::new(rest)),
            (Some(_), Some(_)) => {
                return Err(settings
                    .invalid("url", "does not go with `catalog`; to choose the place of a new table there, use `location`"));
            }
            (None, None) => {
                return Err(
                    settings.missing("url", "url = \"s3://lake/orders\"; or `catalog` and `table`")
                );
            }
        };
        let instance_credentials = settings.boolean("instance_credentials")?.unwrap_or(false);
        Ok(Self { kind, instance_credentials, instance: WriterInstance::default() })
    }

    pub(crate) fn has_catalog(&self) -> bool {
        matches!(self.kind, LocationKind::Catalog(_))
    }

    fn catalog_kind(&self, policy: &TablePolicy) -> CatalogKind {
        match &self.kind {
            LocationKind::Directory(_) => CatalogKind::Directory,
            LocationKind::Catalog(rest) if rest.is_s3_tables() => CatalogKind::S3Tables,
            LocationKind::Catalog(_) => {
                CatalogKind::Catalog { is_maintained_by_sink: policy.maintains }
            }
        }
    }

    /// Makes this instance the pipeline's only writer to the table, and warns of settings and table
    /// properties that have no effect.
    pub(crate) async fn claim(&self, table: &mut Table, policy: &TablePolicy) -> Result<(), Error> {
        table.set_expires_history(policy.expires_history);
        table.claim().await?;
        if self.catalog_kind(policy) == CatalogKind::S3Tables {
            table.remove_default_history_limits().await?;
        }
        for line in self.describe_ineffective(table, policy) {
            purlin_base::warn!("{line}");
        }
        Ok(())
    }

    /// What `purlin connect check` says about a table that exists.
    pub(crate) async fn check_report(&self, table: &Table, policy: &TablePolicy) -> Vec<String> {
        let mut lines = self.describe_ineffective(table, policy);
        let dropped = table.schema().dropped_paths();
        if !dropped.is_empty() {
            lines.push(format!("another engine has dropped the columns {dropped:?}, which the sink does not add again"));
        }
        if policy.maintains {
            lines.extend(table.describe_foreign_snapshots(policy.expires_history).await);
        }
        lines
    }

    /// Describes the settings and properties that have no effect, and a last commit that is dated
    /// in the future.
    fn describe_ineffective(&self, table: &Table, policy: &TablePolicy) -> Vec<String> {
        let metadata = table.metadata();
        let mut lines = properties::describe_ineffective(
            metadata,
            &policy.properties,
            self.catalog_kind(policy),
        );
        let location = metadata.string("location");
        if let LocationKind::Catalog(rest) = &self.kind
            && rest
                .location
                .as_ref()
                .is_some_and(|wanted| !is_below(&format!("{location}/data"), wanted))
        {
            lines.push(format!(
                "`location` applies only to a new table; this one is in {}",
                location.escape_debug()
            ));
        }
        let now_ms = self.instance.now_ms();
        let skew_ms = metadata.next_time_ms(now_ms).saturating_sub(now_ms);
        if skew_ms > CLOCK_TOLERANCE_MS {
            lines.push(format!(
                "the table's last commit is dated {} ahead of this machine's clock, and new snapshots cannot be dated \
                 earlier; they expire by this clock, but travel to them by id and not by time; check the clocks of all writers",
                format_skew(skew_ms)
            ));
        }
        lines
    }

    fn open<'a>(
        &'a self,
        pipeline: &'a str,
        new: Option<&'a NewTable>,
    ) -> Reply<'a, Option<Table>> {
        Box::pin(async move {
            let (store, catalog): (_, Box<dyn Catalog>) = match &self.kind {
                LocationKind::Directory(url) => {
                    let store = Store::new(self.instance_credentials);
                    (store.clone(), Box::new(Directory::new(&store, url, &self.instance)))
                }
                LocationKind::Catalog(settings) => {
                    let rest =
                        Rest::connect(settings, self.instance_credentials, &self.instance).await?;
                    (rest.store().clone(), Box::new(rest))
                }
            };
            let instance = self.instance.clone();
            let name = format!("table {self}");
            Table::open(
                TableAccess { catalog, store, instance, name, pipeline: pipeline.to_owned() },
                new,
            )
            .await
        })
    }

    /// Loads the table without changing it. Returns `None` if it does not exist.
    pub(crate) async fn load(&self, pipeline: &str) -> Result<Option<Table>, Error> {
        self.open(pipeline, None).await
    }

    /// Creates the table unless it exists. Its field ids may differ from those of `schema`.
    pub(crate) async fn create(
        &self,
        pipeline: &str,
        schema: &Schema,
        spec: &PartitionSpec,
        policy: &TablePolicy,
    ) -> Result<Table, Error> {
        let new = NewTable {
            schema: schema.clone(),
            spec: spec.clone(),
            properties: with_defaults(&policy.properties, self.catalog_kind(policy)),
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

    /// Returns an example SQL query with which DuckDB reads the table.
    pub(crate) fn query(&self) -> String {
        let literal = |text: &str| format!("'{}'", text.replace('\'', "''"));
        match &self.kind {
            LocationKind::Directory(url) => format!(
                "SELECT * FROM iceberg_scan({})",
                literal(url.trim_start_matches("file://"))
            ),
            LocationKind::Catalog(rest) => {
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
