//! The default settings of a node in Purlin's container image. Whatever a user sets outranks them.
//! "Kafka's variables" are the `KAFKA_*` environment variables of Kafka's images.

use super::layer::{Layer, Origin, Setting};
use crate::broker::{ADVERTISED_LISTENERS, KAFKA_VARIABLES_ENABLE, LISTENERS};

/// Marks a node that the container image's own command has started.
#[derive(Debug, Clone, Copy)]
pub struct Image {
    /// Whether the data directory holds no node yet.
    pub is_new: bool,
}

fn default(key: &str, value: &str) -> (String, Setting) {
    (key.to_owned(), Setting::new(value, "the image's defaults", Origin::Default))
}

impl Image {
    /// Whether the listeners come from Kafka's variables.
    pub fn has_listeners_from_kafka(settings: &Layer) -> bool {
        settings.get(LISTENERS.name).is_some_and(|list| list.origin == Origin::Kafka)
    }

    /// Adds the defaults for the keys that `settings` lacks. A default that an earlier start saved
    /// in `node.toml` is replaced, because no user chose it.
    pub(super) fn complete(self, settings: &mut Layer) {
        let mut defaults = vec![
            default("kafka", "0.0.0.0:9092"),
            default("rpc", "0.0.0.0:9192"),
            default("admin", "0.0.0.0:9644"),
        ];
        // `localhost` is not advertised for listeners from Kafka's variables, because Kafka
        // advertises those under the host's name.
        if !Self::has_listeners_from_kafka(settings)
            && !settings.contains_key(ADVERTISED_LISTENERS.name)
        {
            defaults.push(default("advertise", "localhost:0"));
        }
        // Only a new node reads Kafka's variables. An existing node has ignored them so far. If it
        // began to read them, a forgotten retention variable could delete its records.
        if self.is_new {
            defaults.push(default(KAFKA_VARIABLES_ENABLE.name, "true"));
        }
        for (key, setting) in defaults {
            if settings.get(&key).is_none_or(|given| given.origin == Origin::Default) {
                settings.insert(key, setting);
            }
        }
    }
}
