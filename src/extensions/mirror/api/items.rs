//! The list of what a mirror has to copy from its source cluster, and the result of checking it.
//! This module does no I/O.
//!
//! An item is one thing to copy, such as a topic, a group or an ACL. A gap is an item that is left
//! out or behind. Gaps block a promotion, the planned cut-over that ends the copying and makes
//! topics writable here, unless the operator accepts them with a waiver.
//!
//! An item's name is `KIND:NAME`. A plural such as `groups` stands for all items of a kind that
//! could not be listed.
//!
//! A failback turns the former source topic into a copy of the topic that replaced it.

use super::{State, TopicRow};
use crate::limits::FAILING_MS;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::text::shell_word;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The most items that a reply lists. Items in the state `Equal` are never listed, only counted.
const ITEMS_MAX: usize = 1_000;

/// The lag from which a topic counts as behind.
const BEHIND_LAG_SECONDS: f64 = 2.0;
/// The most gaps that are named in the message of a refused promotion or failback.
const GAPS_IN_MESSAGE_MAX: usize = 10;

/// Separates the gaps in such a message, which is stored and sent as one line.
pub const GAP_SEPARATOR: &str = " | ";

/// The item for the authorizer setting. `Readiness::without_values` hides every other setting's
/// value. It shows this one, because whoever may list ACLs can already tell whether there is an
/// authorizer.
pub(crate) const AUTHORIZER_ITEM: &str = "setting:authorizer.class.name";

/// The values of `KIND` in an item's name. A `membership` is that of a user in an access group, and
/// a `setting` is a broker config.
const KINDS: [&str; 11] = [
    "topic",
    "topic-config",
    "producer",
    "group",
    "group-config",
    "subject",
    "user",
    "membership",
    "acl",
    "quota",
    "setting",
];

/// How an item compares with the source. The variants are ordered worst first, as a list shows
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemState {
    /// The item is not copied, and stays a gap until the operator acts.
    LeftOut,
    /// The mirror closes this gap by itself.
    Behind,
    /// The item is a gap that the operator has accepted.
    Waived,
    /// The item differs on purpose, and does not block a cut-over.
    Noted,
    /// The item is the same here as at the source.
    Equal,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Item {
    pub state: ItemState,
    pub name: String,
    /// Why the item is in this state, and the operator's next step.
    pub cause: String,
    /// The topics whose cut-over this item concerns. An empty list means all topics.
    pub topics: Vec<String>,
    pub is_waivable: bool,
}

impl Item {
    pub(crate) fn new(state: ItemState, name: impl Into<String>, cause: impl Into<String>) -> Self {
        Self {
            state,
            name: name.into(),
            cause: cause.into(),
            topics: Vec::new(),
            is_waivable: true,
        }
    }

    pub(crate) fn equal(name: impl Into<String>) -> Self {
        Self::new(ItemState::Equal, name, "")
    }

    pub(crate) fn left_out(name: impl Into<String>, cause: impl Into<String>) -> Self {
        Self::new(ItemState::LeftOut, name, cause)
    }

    pub(crate) fn noted(name: impl Into<String>, cause: impl Into<String>) -> Self {
        Self::new(ItemState::Noted, name, cause)
    }

    /// An item named `KIND:TOPIC`, which concerns only that topic.
    pub(crate) fn of_topic(
        state: ItemState,
        kind: &str,
        topic: &str,
        cause: impl Into<String>,
    ) -> Self {
        Self::new(state, format!("{kind}:{topic}"), cause).within([topic])
    }

    /// Sets the topics whose cut-over this item concerns.
    pub(crate) fn within<'a>(self, topics: impl IntoIterator<Item = &'a str>) -> Self {
        Self { topics: topics.into_iter().map(str::to_owned).collect(), ..self }
    }

    /// Marks the gap as one that cannot be waived, because a promotion cannot work with it.
    pub(crate) fn unwaivable(self) -> Self {
        Self { is_waivable: false, ..self }
    }

    pub fn kind(&self) -> &str {
        self.name.split(':').next().unwrap_or_default()
    }

    pub fn is_gap(&self) -> bool {
        self.state <= ItemState::Behind
    }

    /// Builds the item that says how far a topic's records are copied, before its cut-over.
    pub(crate) fn of_records(topic: &TopicRow) -> Self {
        let problem = topic
            .partitions
            .iter()
            .filter(|partition| partition.state == topic.state)
            .find_map(|partition| partition.problem.clone());
        let lags = topic.lag.lag_seconds >= BEHIND_LAG_SECONDS
            || topic.partitions.iter().any(|partition| !partition.has_caught_up);
        let lag = format!(
            "its copy lags by {} records and {} s",
            topic.lag.lag_records, topic.lag.lag_seconds
        );
        let (state, cause) = match topic.state {
            State::Stopped => (ItemState::LeftOut, problem.unwrap_or(lag)),
            State::Failing if topic.lag.lag_seconds * 1000.0 >= FAILING_MS as f64 => {
                let advice = "fix that, or deselect it with purlin mirror update --topic and delete its copy";
                (ItemState::LeftOut, format!("{}; {advice}", problem.unwrap_or(lag)))
            }
            _ if lags => (ItemState::Behind, lag),
            _ => (ItemState::Equal, String::new()),
        };
        Self::of_topic(state, "topic", &topic.topic, cause).unwaivable()
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.cause)
    }
}

/// Refuses a waiver that can match no item, or that would match every kind.
pub fn check_waiver(text: &str) -> Result<String, String> {
    let kind = match text.split_once(':') {
        Some((kind, _)) => Some(kind),
        None => text.strip_suffix('s'),
    };
    match kind.is_some_and(|kind| KINDS.contains(&kind)) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "an item is KIND:NAME or the plural of a kind, and the kinds are {}",
            KINDS.join(", ")
        )),
    }
}

/// Names, each of which may also be a pattern.
pub(crate) struct NamePatterns {
    exact: BTreeSet<String>,
    patterns: Vec<glob::Pattern>,
}

impl NamePatterns {
    pub(crate) fn new(texts: &[String]) -> Self {
        let patterns = texts.iter().filter(|text| text.contains(['*', '?', '[']));
        Self {
            exact: texts.iter().cloned().collect_tree(),
            patterns: patterns.filter_map(|pattern| glob::Pattern::new(pattern).ok()).collect(),
        }
    }

    /// Whether `name` matches. An empty list matches no name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.exact.contains(name) || self.patterns.iter().any(|pattern| pattern.matches(name))
    }

    /// Whether `name` matches. An empty list matches every name.
    pub(crate) fn selects(&self, name: &str) -> bool {
        self.exact.is_empty() || self.has(name)
    }
}

/// The topics that a check of the items covers, and the waivers that it applies.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Scope {
    /// Topic names or patterns. An empty list means all topics.
    pub topics: Vec<String>,
    /// The names or patterns of the items whose gaps the operator accepts.
    pub waivers: Vec<String>,
}

/// The result of checking the items within a [`Scope`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Readiness {
    /// No item is left out or behind.
    pub is_ready: bool,
    /// The number of equal items, by kind.
    pub equal: BTreeMap<String, usize>,
    /// The other items, gaps first.
    pub items: Vec<Item>,
    /// How many items were cut from `items` because the list was too long.
    pub omitted: usize,
}

impl Readiness {
    /// Checks the `items` that are within `scope`.
    pub(crate) fn of<'a>(items: impl IntoIterator<Item = &'a Item>, scope: &Scope) -> Self {
        Self::default().and(items, scope)
    }

    /// Checks further `items`, and adds them to this result.
    pub(crate) fn and<'a>(
        mut self,
        items: impl IntoIterator<Item = &'a Item>,
        scope: &Scope,
    ) -> Self {
        let topics = NamePatterns::new(&scope.topics);
        let waivers = NamePatterns::new(&scope.waivers);
        let is_within = |item: &&Item| {
            item.topics.is_empty() || item.topics.iter().any(|topic| topics.selects(topic))
        };
        for item in items.into_iter().filter(is_within) {
            if item.state == ItemState::Equal {
                *self.equal.entry(item.kind().to_owned()).or_default() += 1;
            } else if item.is_gap() && item.is_waivable && waivers.has(&item.name) {
                self.items.push(Item { state: ItemState::Waived, ..item.clone() });
            } else {
                self.items.push(item.clone());
            }
        }
        self.items.sort_dyn();
        self.items.dedup();
        self.omitted += self.items.len().saturating_sub(ITEMS_MAX);
        self.items.truncate(ITEMS_MAX);
        self.is_ready = !self.items.iter().any(Item::is_gap);
        self
    }

    /// Hides the values of settings and quotas, because a user who may describe the cluster may
    /// lack the right to see its configs.
    pub(crate) fn without_values(mut self) -> Self {
        let valued =
            self.items.iter_mut().filter(|finding| matches!(finding.kind(), "setting" | "quota"));
        for item in valued.filter(|finding| finding.name != AUTHORIZER_ITEM) {
            item.cause =
                "it differs from the source's; purlin mirror verify shows how to set it".to_owned();
        }
        self
    }

    /// The listed items that are in `state`.
    pub fn with(&self, state: ItemState) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |finding| finding.state == state)
    }

    /// The message that refuses a promotion or failback, if any item is in the state `least_severe`
    /// or a worse one.
    pub(crate) fn refusal(&self, mirror: &str, least_severe: ItemState) -> Option<String> {
        let gaps =
            Vec::from_iter(self.items.iter().filter(|finding| finding.state <= least_severe));
        let named = &gaps[..gaps.len().min(GAPS_IN_MESSAGE_MAX)];
        let mut lines = Vec::from_iter(named.iter().map(ToString::to_string));
        if gaps.len() > named.len() {
            lines.push(format!(
                "and {} more; see purlin mirror describe {mirror}",
                gaps.len() - named.len()
            ));
        }
        lines.extend(how_to_waive(mirror, named.iter().copied()));
        (!gaps.is_empty()).then(|| lines.join(GAP_SEPARATOR))
    }
}

/// The advice for the first of these gaps that can be waived.
pub fn how_to_waive<'a>(mirror: &str, gaps: impl IntoIterator<Item = &'a Item>) -> Option<String> {
    let name = shell_word(&gaps.into_iter().find(|gap| gap.is_waivable)?.name);
    Some(format!("to go without an item: purlin mirror update {mirror} --waive {name}"))
}

/// Joins the first names for a message, and counts the rest.
pub(crate) fn join_first_names(names: &[String]) -> String {
    const LISTED_MAX: usize = 50;
    let more = names.len().saturating_sub(LISTED_MAX);
    names[..names.len() - more].join(", ")
        + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(items: &[Item], topics: &[&str], waivers: &[&str]) -> Vec<String> {
        let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect();
        let list = Readiness::of(items, &Scope { topics: owned(topics), waivers: owned(waivers) });
        assert_eq!(list.is_ready, list.refusal("m", ItemState::Behind).is_none());
        list.items.into_iter().filter(Item::is_gap).map(|gap| gap.name).collect()
    }

    #[test]
    fn a_gap_counts_within_its_topics_until_it_is_waived() {
        let items = [
            Item::left_out("group:[a", "").within(["a1", "b"]),
            Item::left_out("groups", ""),
            Item::of_topic(ItemState::Behind, "topic", "c", "").unwaivable(),
            Item::noted("user:admin", ""),
            Item::equal("user:bob"),
        ];
        assert_eq!(gaps(&items, &[], &[]), ["group:[a", "groups", "topic:c"]);
        assert_eq!(gaps(&items, &["a*"], &["groups"]), ["group:[a"]);
        assert_eq!(gaps(&items, &["d"], &[]), ["groups"]);
        assert_eq!(gaps(&items, &[], &["group:*", "topic:c"]), ["groups", "topic:c"]);
        assert!(gaps(&items, &["b"], &["group:[a", "groups"]).is_empty());
    }

    #[test]
    fn a_long_list_drops_no_gap_for_a_waived_item() {
        let mut items = Vec::from_iter(
            (0..2 * ITEMS_MAX).map(|number| Item::left_out(format!("acl:{number}"), "")),
        );
        items.push(Item::left_out("user:z", ""));
        assert_eq!(gaps(&items, &[], &["acl:*"]), ["user:z"]);
    }

    #[test]
    fn a_waiver_names_a_kind() {
        assert!(
            ["topic:a", "subject::.c:s", "groups", "user:*"]
                .iter()
                .all(|waiver| check_waiver(waiver).is_ok())
        );
        assert!(
            ["*", "orders", "topics:a", "*:a", ""]
                .iter()
                .all(|waiver| check_waiver(waiver).is_err())
        );
    }
}
