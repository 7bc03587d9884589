//! Reads and changes configs for backups and mirrors, with many resources in each request.

use super::{Bulk, check, omitted};
use crate::{Error, requests};
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use purlin_base::protocol::messages::list_config_resources::ListConfigResourcesRequest;
use purlin_base::protocol::{ErrorCode, Str};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Kafka's config sources for a broker's own dynamic and static settings.
const BROKER_CONFIG_SOURCES: [i8; 2] = [2, 4];

/// Config resources in one request.
const RESOURCES_PER_REQUEST: usize = 200;

/// Config values by key.
pub type Configs = BTreeMap<String, String>;

/// A kind of resource with configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Topic,
    /// The defaults of all brokers.
    Cluster,
    /// A consumer group or another kind of group.
    Group,
    /// A subscription to client metrics (KIP-714).
    ClientMetrics,
}

/// The dynamic configs of a resource other than a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResourceConfigs {
    pub resource: Resource,
    pub name: String,
    pub values: Configs,
}

/// The configs of one resource, by where their values come from.
#[derive(Debug, Default)]
pub struct Described {
    /// The values that are set on the resource itself.
    pub own: Configs,
    /// The values that come from the responding broker's own dynamic or static settings.
    pub of_broker: Configs,
    /// Every value that applies to the resource, including defaults.
    pub effective: Configs,
}

/// Keys to set, or to delete, on one resource.
#[derive(Debug)]
pub struct Change {
    pub resource: Resource,
    pub name: String,
    /// Each key with its new value. `None` deletes the key.
    pub values: Vec<(String, Option<String>)>,
}

impl Resource {
    /// Kafka's resource type, and the config source of a value that is set on the resource.
    fn to_wire(self) -> (i8, i8) {
        match self {
            Self::Topic => (2, 1),
            Self::Cluster => (4, 3),
            Self::ClientMetrics => (16, 7),
            Self::Group => (32, 8),
        }
    }

    /// Builds the DescribeConfigs request for these resources. `keys: None` asks for every key.
    pub fn request(self, names: &[&str], keys: Option<&[&'static str]>) -> DescribeConfigsRequest {
        requests::describe_configs(self.to_wire().0, names, keys)
    }

    /// Describes the resource for an error message.
    pub fn label(self, name: &str) -> String {
        match self {
            Self::Topic => format!("topic '{name}'"),
            Self::Cluster => "the cluster".to_owned(),
            Self::ClientMetrics => format!("client metrics subscription '{name}'"),
            Self::Group => format!("group '{name}'"),
        }
    }
}

/// Extracts the configs from a DescribeConfigs response, by resource name. Topics that do not exist
/// are left out.
pub fn described(
    resource: Resource,
    response: DescribeConfigsResponse,
) -> Result<BTreeMap<String, Described>, Error> {
    let mut all = BTreeMap::new();
    for result in response.results {
        if result.error_code == ErrorCode::UnknownTopicOrPartition {
            continue;
        }
        let what = || format!("the configs of {}", resource.label(&result.resource_name));
        check(result.error_code, result.error_message.as_deref(), what)?;
        let mut configs = Described::default();
        for config in &result.configs {
            let Some(value) = &config.value else { continue };
            let entry = (config.name.to_string(), value.to_string());
            if config.config_source == resource.to_wire().1 {
                configs.own.extend([entry.clone()]);
            } else if BROKER_CONFIG_SOURCES.contains(&config.config_source) {
                configs.of_broker.extend([entry.clone()]);
            }
            configs.effective.extend([entry]);
        }
        all.insert(result.resource_name.to_string(), configs);
    }
    Ok(all)
}

impl Bulk {
    /// Reads the configs of the named resources. Returns the result of `reduce` for each, by name.
    pub async fn describe<T>(
        &self,
        resource: Resource,
        names: &[&str],
        keys: Option<&[&'static str]>,
        reduce: impl Fn(Described) -> T,
    ) -> Result<BTreeMap<String, T>, Error> {
        let mut all = BTreeMap::new();
        for names in names.chunks(RESOURCES_PER_REQUEST) {
            let request = resource.request(names, keys);
            let query = async || described(resource, self.cluster.ask_any(&request).await?);
            // The empty list tells `retrying` that no topic's metadata needs a refresh before a
            // retry.
            let by_name = self.retrying(Some(&[]), query).await?;
            all.extend(by_name.into_iter().map(|(name, configs)| (name, reduce(configs))));
        }
        Ok(all)
    }

    /// The dynamic configs of the cluster, of groups and of client metrics subscriptions.
    pub async fn resource_configs(&self) -> Result<Vec<ResourceConfigs>, Error> {
        let mut all = Vec::new();
        for resource in [Resource::Cluster, Resource::Group, Resource::ClientMetrics] {
            let names = match resource {
                Resource::Cluster => vec![String::new()],
                _ => self.retrying(Some(&[]), async || self.resource_names(resource).await).await?,
            };
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let by_name = self.describe(resource, &names, None, |configs| configs.own).await?;
            let non_empty = by_name.into_iter().filter(|(_, values)| !values.is_empty());
            all.extend(non_empty.map(|(name, values)| ResourceConfigs { resource, name, values }));
        }
        Ok(all)
    }

    /// The resources of this type that have configs.
    pub async fn resource_names(&self, resource: Resource) -> Result<Vec<String>, Error> {
        let resource_types = vec![resource.to_wire().0];
        let request = ListConfigResourcesRequest { resource_types, ..Default::default() };
        let connection = self.cluster.any_connection().await?;
        // Before Kafka 4.1, config resources cannot be listed by type.
        if connection.version_of::<ListConfigResourcesRequest>(i16::MAX) < Some(1) {
            return Ok(Vec::new());
        }
        let response = self.cluster.ask_any(&request).await?;
        check(response.error_code, None, || "listing config resources".to_owned())?;
        Ok(response.config_resources.iter().map(|row| row.resource_name.to_string()).collect())
    }

    /// Applies the changes, or only validates them.
    pub async fn alter(&self, changes: &[Change], validate_only: bool) -> Result<(), Error> {
        for changes in changes.chunks(RESOURCES_PER_REQUEST) {
            let resources = changes.iter().map(Change::to_wire).collect();
            let request =
                IncrementalAlterConfigsRequest { resources, validate_only, ..Default::default() };
            let query = async || {
                let responses = self.cluster.ask_any(&request).await?.responses;
                if responses.len() != changes.len() {
                    return Err(omitted("setting configs".to_owned()));
                }
                changes.iter().zip(&responses).try_for_each(|(change, row)| {
                    let what = || {
                        format!("setting the configs of {}", change.resource.label(&change.name))
                    };
                    check(row.error_code, row.error_message.as_deref(), what)
                })
            };
            self.retrying(Some(&[]), query).await?;
        }
        Ok(())
    }
}

impl Change {
    fn to_wire(&self) -> AlterConfigsResource {
        let configs = self.values.iter().map(|(key, value)| AlterableConfig {
            name: Str::from(key),
            // 0 sets, 1 deletes.
            config_operation: i8::from(value.is_none()),
            value: value.as_ref().map(Str::from),
            ..Default::default()
        });
        AlterConfigsResource {
            resource_type: self.resource.to_wire().0,
            resource_name: Str::from(&self.name),
            configs: configs.collect(),
            ..Default::default()
        }
    }
}
