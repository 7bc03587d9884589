//! Finds and reads a `server.properties` that a user has mounted into the container where Kafka's
//! images expect it, so that Purlin's image can replace those images. A `Layer` holds the settings
//! from one source, by key.

use crate::broker::KAFKA_PROPERTIES_FILE;
use crate::config::layer::{Layer, Origin, Problems, Setting};
use crate::config::{Error, file, kafka_names};
use crate::entries as items;
use std::path::{Path, PathBuf};

/// Where users of Apache's, Bitnami's, Confluent's and Debezium's images mount the file.
const PATHS: [&str; 13] = [
    "/mnt/shared/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/opt/kafka/config/kraft/server.properties",
    "/etc/kafka/docker/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/bitnami/kafka/conf/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/kraft/server.properties",
    "/opt/bitnami/kafka/conf/server.properties",
    "/etc/kafka/server.properties",
    "/etc/kafka/kafka.properties",
    "/etc/kafka/kraft/server.properties",
    "/kafka/config/server.properties",
];

/// The files of Kafka's settings that this container has.
#[derive(Debug, Clone, Default)]
pub struct KafkaFiles(pub(super) Vec<PathBuf>);

impl KafkaFiles {
    /// Finds the mounted files. A path that this user may not inspect counts as present, so that
    /// reading it reports why.
    pub fn find() -> Self {
        let is_present = |path: &PathBuf| match path.metadata() {
            Ok(_) => true,
            Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
        };
        Self(PATHS.into_iter().map(PathBuf::from).filter(is_present).collect())
    }

    /// The data directories that the files name. An unreadable file is skipped, because loading the
    /// node's settings reports that error.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = Vec::new();
        for (key, setting) in self.0.iter().flat_map(|path| read(path).unwrap_or_default()) {
            if kafka_names::purlin_key_of(&key) == Some("data-dir") {
                dirs.extend(items(&setting.value).map(PathBuf::from));
            }
        }
        dirs
    }

    /// Chooses the mounted file that a node reads if no setting names one. `config`, the node's own
    /// config file, is never chosen. Only a new node (`is_new`) gets a file, because a retention
    /// setting in a leftover file could delete an existing node's records.
    pub(in crate::config) fn choose(
        &self,
        is_new: bool,
        config: Option<&Path>,
        problems: &mut Problems,
    ) -> Option<Setting> {
        let key = KAFKA_PROPERTIES_FILE.name;
        let mounted = self.0.iter().filter(|path| Some(path.as_path()) != config);
        let mounted: Vec<String> = mounted.map(|path| path.display().to_string()).collect();
        let setting = Setting::new(mounted.first()?, "the image's defaults", Origin::Default);
        let mounted = mounted.join(" and ");
        if !is_new {
            problems.warnings.push(format!(
                "this node was created without {mounted}, and keeps its settings; to apply such a \
                 file, name it in {VARIABLE}"
            ));
            return None;
        }
        if mounted != setting.value {
            let reason =
                format!("Kafka's settings are in {mounted}; name the one to read in {VARIABLE}");
            problems.errors.push(setting.invalid(key, reason));
        }
        Some(setting)
    }
}

/// The environment variable for the setting that names the properties file.
pub(in crate::config) const VARIABLE: &str = "PURLIN_PURLIN_KAFKA_PROPERTIES_FILE";

/// The settings in the file that `file_setting` names. An empty name stands for none.
pub(super) fn load(file_setting: &Setting, problems: &mut Problems) -> Layer {
    if file_setting.value.is_empty() {
        return Layer::new();
    }
    read(Path::new(&file_setting.value)).unwrap_or_else(|error| {
        problems.errors.push(match error {
            Error::Unreadable { error, .. } => file_setting.invalid(
                KAFKA_PROPERTIES_FILE.name,
                format!(
                    "it cannot be read: {error}; mount it for this user, or set {VARIABLE} to \
                     nothing to do without its settings"
                ),
            ),
            other => other,
        });
        Layer::new()
    })
}

/// Whether the file takes precedence over the `KAFKA_*` variables. It does at Bitnami's path,
/// because that image reads no variables if the file is mounted. In the other images, variables
/// win.
pub(super) fn outranks_variables(file_setting: &Setting) -> bool {
    file_setting.value.starts_with("/bitnami/")
}

/// Reads a properties file, and leaves out the settings with empty values.
fn read(path: &Path) -> Result<Layer, Error> {
    let source_name = path.display().to_string();
    let mut layer = Layer::new();
    for (key, value) in file::read(path)?.0 {
        layer.insert(key, Setting::new(value.trim(), &source_name, Origin::Kafka));
    }
    layer.retain(|_, setting| !setting.value.is_empty());
    Ok(layer)
}
