//! Copies the configs of groups from a mirror's source cluster. For a share group (a queue), they
//! control delays, ordering by key and the dead-letter topic.
//!
//! Invariant: a value that a user has set in this cluster is never overwritten.

use super::groups::SourceGroups;
use crate::api::items::Item;
use crate::error::Result;
use crate::limits::ROWS_MAX;
use crate::node::Task;
use crate::source::{Source, is_denied};
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::bulk::{Resource, described};
use purlin_metadata::state::configs::named::{self, NamedResource, NamedUpdate};
use purlin_metadata::state::configs::share::DEAD_LETTER_AUTHOR;
use purlin_metadata::state::mirror::{Intake, Mirror, Step};
use purlin_metadata::state::{ConfigChange, ConfigMap};
use purlin_settings::SingleLayer;
use purlin_settings::group::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};
use std::collections::{BTreeMap, BTreeSet};

/// The topics in which each of the source's groups has a position.
pub(crate) type TopicsByGroup<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Copies the configs of the groups that read any topic in `copying`, and returns a report item for
/// each config that is not copied. With `preview`, this is a dry run for that mirror, which does
/// not exist yet, and nothing is changed.
pub(crate) async fn copy(
    task: &Task,
    source: &Source,
    groups: &SourceGroups,
    copying: &BTreeSet<&str>,
    preview: Option<&Mirror>,
) -> Result<Vec<Item>> {
    let image = task.node.image();
    let consumers = groups.consumers();
    let queues = groups.queues();
    let mirror = preview.map_or_else(|| task.mirror(&image), Ok)?;
    if mirror.intake == Intake::Closed {
        return Ok(Vec::new());
    }
    let mut names = BTreeSet::of(mirror.group_configs.keys().cloned());
    match source.session().resource_names(Resource::Group).await {
        Err(error) if is_denied(&error) => {
            names.extend(consumers.keys().chain(queues.keys()).map(|group| group.to_string()));
        }
        configured => names.extend(configured?),
    }
    let topics_of =
        |name: &str| queues.get(name).or(consumers.get(name)).filter(|topics| !topics.is_empty());
    names.retain(|name| {
        !groups.is_unreadable(name)
            && topics_of(name)
                .map_or(mirror.settings.patterns.is_empty(), |topics| !topics.is_disjoint(copying))
    });
    let mut problems = Vec::new();
    let mut items = Vec::new();
    for names in Vec::from_iter(names.iter().map(String::as_str)).chunks(ROWS_MAX) {
        let mut response = source.cluster.ask_any(&Resource::Group.request(names, None)).await?;
        source.confirm_cluster_id().await?;
        let denied = response
            .results
            .extract_if(.., |result| result.error_code == ErrorCode::GroupAuthorizationFailed);
        let cause = "the mirror's user needs DescribeConfigs on the group";
        problems.extend(denied.map(|result| (result.resource_name.to_string(), cause.to_owned())));
        let mut rows = Vec::new();
        for (group, source_configs) in described(Resource::Group, response)? {
            let copied = mirror.group_configs.get(&group).cloned().unwrap_or_default();
            let local_configs =
                image.state().named_configs(&NamedResource::Group(group.as_str().into()));
            for (key, value) in local_configs.into_iter().flatten() {
                if copied.get(key) != Some(value)
                    && source_configs.own.get(key).is_some_and(|current| current != value)
                {
                    items.push(Item::noted(
                        format!("group-config:{group}"),
                        format!("{key} is set to {value} here"),
                    ));
                }
            }
            let (row, causes) = plan(task, &group, copied, &source_configs.own);
            rows.extend(row.filter(|_| preview.is_none()));
            problems.extend(causes.into_iter().map(|cause| (group.clone(), cause)));
        }
        if !rows.is_empty() {
            task.commit(Step::GroupConfigs(rows.clone())).await?;
        }
        let skipped = rows.into_iter().filter(|(group, _, values)| copied(task, group) != *values);
        let cause = "too many groups have configs, or it was changed meanwhile";
        problems.extend(skipped.map(|(group, ..)| (group, cause.to_owned())));
    }
    items.extend(problems.into_iter().map(|(group, cause)| {
        let item = Item::left_out(format!("group-config:{group}"), format!("not copied: {cause}"));
        item.within(topics_of(&group).into_iter().flatten().copied())
    }));
    Ok(items)
}

/// The values that the mirror has set for `group`, according to the current metadata.
fn copied(task: &Task, group: &str) -> ConfigMap {
    let image = task.node.image();
    task.mirror(&image)
        .ok()
        .and_then(|mirror| mirror.group_configs.get(group).cloned())
        .unwrap_or_default()
}

/// Plans one group's update. `copied` has the values that the mirror has set so far. Returns the
/// update, if any, with the new `copied`, and the causes for the values that were refused.
fn plan(
    task: &Task,
    group: &str,
    copied: ConfigMap,
    source_configs: &ConfigMap,
) -> (Option<(String, NamedUpdate, ConfigMap)>, Vec<String>) {
    let image = task.node.image();
    let host = &task.node.host;
    let resource = NamedResource::Group(group.into());
    let mut own = image.state().named_configs(&resource).cloned().unwrap_or_default();
    let has_author = own.remove(DEAD_LETTER_AUTHOR).is_some();
    let before = Configs { own, copied };
    let broker = image.config_layers(None, host.node, &host.statics);
    let validate = |values: &ConfigMap| {
        // Dead letters are written with the rights of the user who configured them, and the source
        // does not report who that is. So with ACLs enabled, the mirror refuses the configs that
        // would cause such writes.
        let copies = DEAD_LETTER_COPY.get(&SingleLayer(Some(values)));
        let has_topic = values.get(DEAD_LETTER_TOPIC.name).is_some_and(|topic| !topic.is_empty());
        let is_new =
            |key: &&str| values.get(*key).is_some_and(|value| before.own.get(*key) != Some(value));
        if let Some(key) = [DEAD_LETTER_COPY.name, DEAD_LETTER_TOPIC.name].into_iter().find(is_new)
            && (copies || has_topic || has_author)
            && host.config.access_policy().is_enabled()
        {
            return Err(format!(
                "{key} needs a user's rights; set it here with `purlin group alter`"
            ));
        }
        let all = values.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
        let change = ConfigChange::Replace(all.collect());
        named::validate(image.state(), &broker, &resource, &change).map_err(|error| error.message)
    };
    let (after, causes) = before.follow(source_configs, |configs| validate(configs).err());
    let update = (after != before).then(|| validate(&after.own).ok()).flatten();
    (update.map(|update| (group.to_owned(), update, after.copied)), causes)
}

/// One group's configs in this cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Configs {
    /// All values that are set on the group, by a user or by the mirror.
    own: ConfigMap,
    /// The values that the mirror has set.
    copied: ConfigMap,
}

impl Configs {
    /// Returns these configs with as many of the source's values as are valid, and the errors for
    /// the rest. `refuse` validates a set of configs, and returns an error if it is invalid.
    fn follow<E>(
        &self,
        at_source: &ConfigMap,
        refuse: impl Fn(&ConfigMap) -> Option<E>,
    ) -> (Self, Vec<E>) {
        let mut keys = BTreeSet::of(at_source.keys().chain(self.copied.keys()));
        keys.retain(|key| {
            let [own, copied, at_source] =
                [&self.own, &self.copied, at_source].map(|configs| configs.get(*key));
            let follows = own.is_none() || own == copied;
            follows && [own, copied] != [at_source; 2]
        });
        let take = |mut configs: Self, key: &String| {
            for values in [&mut configs.own, &mut configs.copied] {
                values.remove(key);
                values.extend(at_source.get(key).map(|value| (key.clone(), value.clone())));
            }
            configs
        };
        // All changes are tried at once first, because some values are valid only together.
        let all = keys.iter().copied().fold(self.clone(), take);
        if keys.is_empty() || refuse(&all.own).is_none() {
            return (all, Vec::new());
        }
        let mut valid = self.clone();
        let mut refusals = Vec::new();
        for key in keys {
            let next = take(valid.clone(), key);
            match refuse(&next.own) {
                Some(refusal) => refusals.push(refusal),
                None => valid = next,
            }
        }
        (valid, refusals)
    }
}
