//! `produce --schema`: encodes JSON input as Avro, Protobuf or validated JSON, prefixed with the
//! schema's id. `--key-format` and `--value-format` encode binary numbers instead.

use crate::formats::FormatArgs;
use purlin_client_core::Cluster;
use purlin_records::schema_client::{Registry, Selector};
use purlin_records::typed::{Encoder, Encoders, Part, plain_json};
use purlin_terminal::connect::Connect;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::registry::{RegistryFlag, explain};
use std::sync::Arc;

#[derive(Debug, clap::Args)]
pub(super) struct SchemaArgs {
    /// Read each value as JSON, and encode it with this subject's schema
    #[arg(long, value_name = "SUBJECT", conflicts_with = "value_format", help_heading = "Schemas")]
    schema: Option<String>,
    /// The version of that subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "schema", help_heading = "Schemas")]
    schema_version: Option<Selector>,
    /// The message of a Protobuf schema [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema", help_heading = "Schemas")]
    message: Option<String>,
    /// The same as --schema, for keys
    #[arg(long, value_name = "SUBJECT", conflicts_with = "key_format", help_heading = "Schemas")]
    key_schema: Option<String>,
    /// The version of the keys' subject [default: latest]
    #[arg(long, value_name = "VERSION", requires = "key_schema", help_heading = "Schemas")]
    key_schema_version: Option<Selector>,
    /// The keys' Protobuf message [default: the first]
    #[arg(long, value_name = "NAME", requires = "key_schema", help_heading = "Schemas")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryFlag,
    #[command(flatten)]
    pub(super) formats: FormatArgs,
}

impl SchemaArgs {
    /// Whether keys or values are encoded with a schema.
    fn is_used(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    /// Whether values are encoded with a schema.
    pub(super) fn has_schema(&self) -> bool {
        self.schema.is_some()
    }

    /// Warns if the subject `TOPIC-value` has a schema. The caller has found that it is sending
    /// plain JSON to the topic. The warning is only a hint, so errors are ignored.
    pub(super) async fn warn_of_subject(
        &self,
        connect: &Connect,
        cluster: &Arc<Cluster>,
        topic: &str,
    ) {
        // `outside` is a registry other than the cluster's own, if the user has configured one.
        let Ok(outside) = self.registry.outside(connect) else { return };
        let registry = outside.unwrap_or_else(|| Registry::through(cluster));
        if let Some(warning) = plain_json::warning(&registry, topic).await {
            warn(&warning);
        }
    }

    /// Refuses `--schema-registry` unless keys or values are encoded with a schema.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.registry.is_given() && !self.is_used() {
            let message = "--schema-registry needs --schema SUBJECT or --key-schema SUBJECT";
            return Err(Failure::Usage(message.to_owned()));
        }
        Ok(())
    }

    pub(super) async fn encoders(
        &self,
        connect: &Connect,
        cluster: &Arc<Cluster>,
    ) -> Result<Encoders, Failure> {
        let [key, value] =
            [Part::Key, Part::Value].map(|part| self.formats.get().of(part).map(Encoder::from));
        if !self.is_used() {
            return Ok(Encoders { key, value });
        }
        let registry = self.registry.open_outside_or_own(connect, cluster).await?;
        let load = async |subject: &Option<String>, version: Option<Selector>, message| {
            let Some(subject) = subject else { return Ok(None) };
            let version = version.unwrap_or(Selector::Latest);
            match Encoder::new(&registry, subject, version, message).await {
                Ok(encoder) => {
                    encoder
                        .warnings()
                        .iter()
                        .for_each(|warning| warn(&format!("subject '{subject}': {warning}")));
                    Ok(Some(encoder))
                }
                Err(error) => Err(explain(&registry, subject, error).await),
            }
        };
        Ok(Encoders {
            key: load(&self.key_schema, self.key_schema_version, self.key_message.as_deref())
                .await?
                .or(key),
            value: load(&self.schema, self.schema_version, self.message.as_deref())
                .await?
                .or(value),
        })
    }
}
