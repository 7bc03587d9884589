//! Registers, in the schema registry, the JSON Schema of the change events of each table that a
//! PostgreSQL source captures.

use crate::columns::Description;
use crate::connector::Context;
use crate::error::Error;
use crate::names::{TABLE_PLACEHOLDER, topic_part};
use purlin_records::schema_client::{Config, Registry, optional};
use purlin_schema::{Format, Source};

/// Names and registers the schema registry's subjects for a pipeline's tables.
pub(super) struct Subjects {
    registry: Registry,
    /// The sink's topic, which may contain a placeholder for the table's name.
    topic: String,
    has_one_table: bool,
}

impl Subjects {
    /// Returns `None` unless the context has a registry and a sink topic, as it does while the
    /// pipeline runs.
    pub(super) fn new(context: &Context, tables: usize) -> Option<Self> {
        let registry = context.registry.clone()?;
        Some(Self { registry, topic: context.sink_topic.clone()?, has_one_table: tables == 1 })
    }

    /// Names a table's subject as Confluent's `TopicNameStrategy` does, or its
    /// `TopicRecordNameStrategy` if tables share a topic.
    fn name(&self, label: &str) -> String {
        let part = topic_part(label);
        match self.topic.contains(TABLE_PLACEHOLDER) || self.has_one_table {
            true => format!("{}-value", self.topic.replace(TABLE_PLACEHOLDER, &part)),
            false => format!("{}-{part}", self.topic),
        }
    }

    /// Returns the id of the schema for events of the table whose name is `label`, and registers
    /// the schema if it is new.
    pub(super) async fn register(&self, label: &str, table: &Description) -> Result<i32, Error> {
        let registry = &self.registry;
        let subject = self.name(label);
        let text = table.event_schema(label).into();
        let source = Source { format: Format::Json, text, references: Vec::new() };
        // A new subject gets the compatibility NONE, so that it accepts every later version. A
        // table's columns have already changed when its new schema is registered, so a refusal
        // could only stop the pipeline.
        if optional(registry.versions(&subject, true).await)?.is_none()
            && !registry.config(Some(&subject)).await?.contains_key("compatibility")
        {
            let config = Config::from_iter([("compatibility".to_owned(), "NONE".into())]);
            match registry.set_config(Some(&subject), &config).await {
                Err(error) if error.is_forbidden() => purlin_base::warn!(
                    "cannot set the compatibility of subject {subject:?} to NONE: {error}; the \
                     pipeline will stop at a change of columns that the registry refuses"
                ),
                result => result?,
            }
        }
        registry.register(&subject, &source, false).await.map_err(|error| match error.code() {
            Some(409 | 40900..=40999) => Error::Fatal(format!(
                "subject {subject:?} refuses the columns of table {label}: {error}; to accept \
                 them, run: purlin schema compatibility {subject} --set none"
            )),
            _ => error.into(),
        })
    }
}
