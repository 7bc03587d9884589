//! The table of broker settings and topic configs. Every list of them, every default of a getter and
//! the reference derive from it.

mod broker;
mod definition;
mod setting;
mod topic;
mod value;

pub use definition::{ConfigDef, ConfigKind, Dynamic, Synonym, Valid};
pub use setting::{Listed, Owner, Safer, Setting};
pub use topic::{RECORD_BYTES_UNLIMITED, SUBJECT_STRATEGIES};
pub use value::{canonical, entries};

use crate::limits;
use std::collections::BTreeMap;

/// The broker config that lists the group protocols which are served.
pub const REBALANCE_PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// Sorted by name.
pub static BROKER: &[Setting] = broker::ROWS;

/// Sorted by name.
pub static TOPIC: &[Setting] = topic::ROWS;

/// Every broker config, sorted by name.
pub static BROKER_CONFIGS: &[ConfigDef] = &listed::<{ count_listed(broker::ROWS) }>(broker::ROWS);

/// Every topic config, sorted by name.
pub static TOPIC_CONFIGS: &[ConfigDef] = &listed::<{ count_listed(topic::ROWS) }>(topic::ROWS);

const fn count_listed(rows: &[Setting]) -> usize {
    let (mut count, mut at) = (0, 0);
    while at < rows.len() {
        count += matches!(rows[at].listed, Listed::Always) as usize;
        at += 1;
    }
    count
}

const fn listed<const COUNT: usize>(rows: &[Setting]) -> [ConfigDef; COUNT] {
    let (mut found, mut count, mut at) = ([rows[0].definition; COUNT], 0, 0);
    while at < rows.len() {
        if matches!(rows[at].listed, Listed::Always) {
            found[count] = rows[at].definition;
            count += 1;
        }
        at += 1;
    }
    found
}

fn find(rows: &'static [Setting], name: &str) -> Option<&'static Setting> {
    rows.binary_search_by(|row| row.name().cmp(name)).ok().map(|at| &rows[at])
}

pub fn broker(name: &str) -> Option<&'static Setting> {
    find(BROKER, name)
}

pub fn topic(name: &str) -> Option<&'static Setting> {
    find(TOPIC, name)
}

/// Who sets a broker setting, or the topic config of the same name.
pub fn owner(name: &str) -> Owner {
    broker(name).map_or(Owner::Node, |it| it.owner)
}

/// Lets configs from several layers stand together on one topic. The cleaner obeys a minimum lag that
/// exceeds the maximum, but a topic cannot be given both.
pub fn reconcile(configs: &mut BTreeMap<String, String>) {
    const MAXIMUM: &str = "max.compaction.lag.ms";
    let number = |name| configs.get(name)?.trim().parse::<i64>().ok();
    if let Some((least, most)) = number("min.compaction.lag.ms").zip(number(MAXIMUM)) {
        configs.insert(MAXIMUM.to_owned(), most.max(least).to_string());
    }
}

/// The default of a broker config, apart from the cluster's size. Some are lower than Kafka's in the table.
pub fn fixed_default(definition: &ConfigDef) -> Option<String> {
    match definition.name {
        "max.connections" => Some(limits::CLIENT_CONNECTIONS_MAX_DEFAULT.to_string()),
        "max.connections.per.ip" => {
            Some(limits::CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT.to_string())
        }
        _ => definition.default.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_and_their_defaults_are_valid() {
        for rows in [BROKER, TOPIC] {
            assert_eq!(
                rows.windows(2).find(|it| it[0].name() >= it[1].name()).map(|it| it[1].name()),
                None
            );
            for ConfigDef { default, name, .. } in rows.iter().map(|row| row.definition) {
                let definition = find(rows, name).expect("found").definition;
                assert_eq!(default.and_then(|value| definition.check(value).err()), None);
            }
        }
    }
}
