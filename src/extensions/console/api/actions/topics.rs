//! The web console's requests that create, configure and delete topics.

use super::audit::{audited, failure};
use crate::api::call::Call;
use crate::api::topics::config_change;
use crate::error::Error;
use crate::fields::Fields;
use purlin_base::types::TopicName;
use purlin_client_core::admin::{self, ConfigChange, NewTopic};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};

/// The request's `topic` field, which must be a valid topic name.
fn name(fields: Fields<'_>) -> Result<&str, Error> {
    let name = fields.required("topic")?;
    TopicName::new(name).map_err(|error| Error::BadRequest(error.to_string()))?;
    Ok(name)
}

/// The config changes in the request's `configs` field.
fn configs(fields: Fields<'_>) -> Result<Vec<ConfigChange>, Error> {
    fields.pairs("configs")?.into_iter().map(|(key, value)| config_change(key, value)).collect()
}

/// Fails unless the caller has `operation` (Create or Delete) on the topic, or on the cluster,
/// which covers every topic.
fn require(call: &Call<'_>, operation: Operation, topic: &str, action: &str) -> Result<(), Error> {
    if call.permissions.allows(operation, Resource::CLUSTER) {
        return Ok(());
    }
    call.permissions.require(operation, Resource::topic(topic), action)
}

pub(super) async fn create(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["topic", "partitions", "replication_factor", "configs"])?;
    let name = name(fields)?;
    let given = configs(fields)?.into_iter().filter_map(|change| match change {
        ConfigChange::Set(key, value) => Some((key, value)),
        _ => None,
    });
    let replicas = fields.number("replication_factor", 1..=i16::MAX.into())?;
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: fields.int("partitions", 1)?,
        replication_factor: replicas.map(|count| count as i16),
        configs: given.collect(),
    };
    require(call, Operation::Create, name, "create this topic")?;
    let session = call.session().await?;
    let create = session.admin.create_topic(&topic, false);
    let created = audited(call, "create-topic", &[format!("topic {name}")], create).await?;
    session.invalidate_topics().await;
    Ok(json!({
        "id": created.id.to_string(),
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
    }))
}

pub(super) async fn alter(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let fields = Fields::of(body, &["topic", "partitions", "configs"])?;
    let name = name(fields)?;
    let partitions = fields.int("partitions", 1)?;
    let changes = configs(fields)?;
    if partitions.is_none() && changes.is_empty() {
        return Err(Error::BadRequest("partitions or configs must be given".to_owned()));
    }
    if partitions.is_some() {
        call.permissions.require(
            Operation::Alter,
            Resource::topic(name),
            "add partitions to this topic",
        )?;
    }
    if !changes.is_empty() {
        call.permissions.require(
            Operation::AlterConfigs,
            Resource::topic(name),
            "configure this topic",
        )?;
    }
    let session = call.session().await?;
    let resource = admin::Resource::Topic(name.to_owned());
    if let Some(count) = partitions {
        // The configs are validated first, because added partitions cannot be removed if the
        // configs then turn out to be invalid.
        if !changes.is_empty() {
            session.admin.alter_configs(&resource, &changes, true).await.map_err(failure)?;
        }
        let add = session.admin.add_partitions(name, count);
        audited(call, "alter-topic", &[format!("topic {name}: {count} partitions")], add).await?;
        session.invalidate_topics().await;
    }
    if !changes.is_empty() {
        let keys = changes.iter().map(ConfigChange::name).collect::<Vec<_>>().join(", ");
        let alter = session.admin.alter_configs(&resource, &changes, false);
        audited(call, "alter-topic", &[format!("topic {name}: {keys}")], alter).await?;
    }
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let name = name(Fields::of(body, &["topic"])?)?;
    require(call, Operation::Delete, name, "delete this topic")?;
    // Names that begin with `__` are refused, because such topics hold the state of groups,
    // transactions and pipelines.
    if name.starts_with("__") {
        let why = "the console deletes no topic that may be internal; use purlin topic delete";
        return Err(Error::BadRequest(why.to_owned()));
    }
    let session = call.session().await?;
    let delete = session.admin.delete_topic(name);
    audited(call, "delete-topic", &[format!("topic {name}")], delete).await?;
    session.invalidate_topics().await;
    Ok(json!({}))
}
