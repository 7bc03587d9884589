//! Reads the configs of a topic, a group or a broker.

use super::errors::{check, omitted_error};
use super::{Admin, ConfigEntry, ConfigResource, Resource, source_name};
use crate::{Cluster, Error, requests};
use bytes::Bytes;
use purlin_admin_api::configs::Explanation;
use purlin_admin_api::tags::EXPLAIN_TAG;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::describe_configs::DescribeConfigsResourceResult;
use std::sync::Arc;

/// A config, with what its node says about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedConfig {
    pub entry: ConfigEntry,
    /// It is empty from Kafka, and from a release that gives none.
    pub explanation: Explanation,
}

/// Reads configs for people.
#[derive(Debug, Clone, Copy)]
pub struct Configs<'a> {
    cluster: &'a Arc<Cluster>,
}

#[doc(hidden)]
impl Admin {
    pub fn configs(&self) -> Configs<'_> {
        Configs { cluster: &self.cluster }
    }
}

impl Configs<'_> {
    /// Every config that can be set on the resource, with its documentation and its explanation.
    pub async fn explain(self, resource: &Resource) -> Result<Vec<ExplainedConfig>, Error> {
        self.read(resource.into(), true, true).await
    }

    /// The configs of a resource, sorted by name.
    pub(super) async fn read(
        self,
        resource: ConfigResource,
        documentation: bool,
        explains: bool,
    ) -> Result<Vec<ExplainedConfig>, Error> {
        let ConfigResource { resource_type, name, broker, label } = resource;
        let mut request = requests::describe_configs(resource_type, &[&name], None);
        request.include_documentation = documentation;
        if explains {
            request.unknown_tagged_fields.push(EXPLAIN_TAG, Bytes::new());
        }
        let response = match broker {
            // A broker describes only its own configs, so the request must go to that broker.
            Some(node) => self.cluster.broker(node).await?.call(&request).await?,
            _ => self.cluster.ask_any(&request).await?,
        };
        let what = format!("the settings of {label}");
        let Some(result) = response.results.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, result.error_message.as_deref())?;
        let mut configs: Vec<ExplainedConfig> = result.configs.iter().map(from_row).collect();
        configs.sort_dyn_by(|a, b| a.entry.name.cmp(&b.entry.name));
        Ok(configs)
    }
}

fn from_row(row: &DescribeConfigsResourceResult) -> ExplainedConfig {
    let json = row.unknown_tagged_fields.get(EXPLAIN_TAG);
    ExplainedConfig {
        entry: ConfigEntry {
            name: row.name.to_string(),
            value: row.value.as_ref().map(ToString::to_string),
            source: source_name(row.config_source),
            read_only: row.read_only,
            documentation: row.documentation.as_ref().map(ToString::to_string),
        },
        explanation: json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default(),
    }
}
