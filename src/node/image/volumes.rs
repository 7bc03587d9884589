//! Chooses the data directory among the volumes of a container, which may have been set up for a
//! Kafka image that Purlin's image replaces.
//!
//! Invariants:
//! - A directory that holds anything of Kafka's is never written to.
//! - A new node never keeps its data in the container while a volume was mounted for it.

use crate::data_dir;
use purlin_base::env::disk::{Disk as _, RealDisk};
use purlin_base::env::mounts::Mounts;
use rustix::fs::Access;
use std::path::{Path, PathBuf};

/// The image's own volume.
pub(super) const DATA_DIR: &str = "/var/lib/purlin";

/// Data directories of other images, which count only if a volume is mounted exactly there. Nested
/// directories come before their parents.
const EXACT_MOUNT_DATA_DIRS: [&str; 7] = [
    "/bitnami/kafka/data",
    "/kafka/data",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/opt/kafka/data",
    "/var/lib/kafka-logs",
    "/var/lib/redpanda/data",
];

/// The volumes of Apache's, Confluent's and Bitnami's images. Each also counts if a volume is
/// mounted at one of its parent directories.
const KAFKA_VOLUME_DIRS: [&str; 3] = ["/var/lib/kafka/data", "/bitnami/kafka", "/kafka"];

/// The subdirectory that a node uses within a volume that was mounted for Kafka.
const SUBDIRECTORY: &str = "purlin";

/// Directory entries that do not show that Kafka has used a volume. Bitnami's image reads its
/// settings from `config`.
const IGNORED_ENTRIES: [&str; 3] = [SUBDIRECTORY, "lost+found", "config"];

/// The volumes that outlast the container.
#[derive(Debug)]
pub(super) struct Volumes {
    /// The image's own data directory, `DATA_DIR`.
    default_dir: PathBuf,
    /// Whether `default_dir` is on a volume that outlasts the container.
    is_default_persistent: bool,
    /// Kafka's data directories, the likeliest first.
    kafka: Vec<PathBuf>,
    /// The mount points of all volumes that outlast the container.
    mount_points: Vec<PathBuf>,
}

/// The data directory.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) dir: PathBuf,
    /// Why the data is not where the user may expect it.
    pub(super) warning: Option<String>,
}

impl Volumes {
    /// Finds the mounted volumes. `configured` are the data directories in Kafka's settings.
    pub(super) fn find(configured: Vec<PathBuf>) -> Self {
        let mounts = Mounts::read();
        let mount_points = mounts.lasting_points();
        let exact = EXACT_MOUNT_DATA_DIRS
            .into_iter()
            .map(PathBuf::from)
            .filter(|dir| mount_points.contains(dir));
        let mut kafka = configured;
        kafka.extend(exact.chain(KAFKA_VOLUME_DIRS.map(PathBuf::from)));
        kafka.retain(|dir| mounts.is_lasting(dir));
        let default_dir = PathBuf::from(DATA_DIR);
        Self {
            is_default_persistent: mounts.is_lasting(&default_dir),
            default_dir,
            kafka,
            mount_points,
        }
    }

    /// Chooses the data directory. `given` is the directory that the node's settings name, if any.
    /// An existing node keeps its directory.
    ///
    /// # Errors
    /// Why a new node's data would be lost with the container, and what to do.
    pub(super) fn choose(&self, given: Option<PathBuf>) -> Result<Choice, String> {
        let default_path = self.default_dir.display();
        let plain = |dir| Ok(Choice { dir, warning: None });
        let default_dir = |warning| Ok(Choice { dir: self.default_dir.clone(), warning });
        // `has_begun` says whether a node has been created in the directory, even only in part.
        let default_has_node = data_dir::has_begun(&self.default_dir);
        if let Some(given) = given {
            // Earlier Purlin images ignored this setting, so a node that one of them created is in
            // the default directory.
            if given != self.default_dir && default_has_node && !data_dir::has_begun(&given) {
                let given = given.display();
                return default_dir(Some(format!(
                    "ignoring the data directory {given}, because the node is in {default_path}"
                )));
            }
            return plain(given);
        }
        if default_has_node {
            return default_dir(self.kafka.first().filter(|_| !self.is_default_persistent).map(|volume| {
                format!(
                    "the node stays in {default_path}, and does not use the volume at {}; its data is lost \
                     with the container unless you copy it to a volume, and mount that at {default_path}",
                    volume.display()
                )
            }));
        }
        let mut candidates = self.kafka.iter().map(|volume| volume.join(SUBDIRECTORY));
        if let Some(dir) = candidates.find(|dir| data_dir::has_begun(dir)) {
            return plain(dir);
        }
        if self.is_default_persistent {
            return default_dir(None);
        }
        let (volume, problem) = match self.kafka.first() {
            Some(volume) => match unusable_reason(volume) {
                Some(problem) => (volume, problem),
                None => return plain(volume.join(SUBDIRECTORY)),
            },
            None => match self.mount_points.iter().find(|volume| seems_meant_for_data(volume)) {
                Some(volume) => {
                    let dir = volume.join(SUBDIRECTORY);
                    (
                        volume,
                        format!(
                            "is at no known place; to use it, set PURLIN_DATA_DIR={}",
                            dir.display()
                        ),
                    )
                }
                None => return default_dir(None),
            },
        };
        Err(format!(
            "data there is lost with the container, and the volume at {} {problem}, or mount a \
             volume at {default_path}; to run without a volume, set PURLIN_DATA_DIR={default_path}",
            volume.display()
        ))
    }
}

fn is_empty(dir: &Path) -> bool {
    RealDisk.list(dir).is_ok_and(|entries| entries.iter().all(|entry| entry.name == "lost+found"))
}

/// Why a new node cannot keep its data on a volume that was mounted for Kafka, and the remedy.
fn unusable_reason(volume: &Path) -> Option<String> {
    // An empty `data` is ignored too, because the image has a mount point of that name, and a new
    // volume is filled with the image's contents.
    let is_ignored = |name: &str| {
        IGNORED_ENTRIES.contains(&name) || (name == "data" && is_empty(&volume.join(name)))
    };
    if !RealDisk.list(volume).unwrap_or_default().iter().all(|entry| is_ignored(&entry.name)) {
        return Some(
            "holds Kafka's files, which are left alone; replace it with an empty one".to_owned(),
        );
    }
    let existing = volume.ancestors().find(|dir| dir.exists()).unwrap_or(volume);
    rustix::fs::access(existing, Access::WRITE_OK).is_err().then(|| {
        let user = rustix::process::geteuid().as_raw();
        format!("is not writable for user {user}; make it writable")
    })
}

/// Guesses whether a volume is meant for a broker's data, although no image uses its path.
fn seems_meant_for_data(volume: &Path) -> bool {
    let path = volume.to_string_lossy();
    let has_data_name =
        path.ends_with("data") || ["kafka", "kraft"].iter().any(|word| path.contains(word));
    let is_for_other_files = ["/etc", "/var/log", "/run"].iter().any(|dir| volume.starts_with(dir))
        || ["secret", "cert", "conf", "backup"].iter().any(|word| path.contains(word));
    let holds_broker = |dir: &Path| RealDisk.exists(&dir.join("meta.properties")).unwrap_or(false);
    holds_broker(volume)
        || holds_broker(&volume.join(SUBDIRECTORY))
        || (has_data_name && !is_for_other_files && is_empty(volume))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The chosen directory and its warning, or the refusal. Each of `files` is made as a directory.
    fn choose(files: &[&str], given: Option<&str>, change: impl Fn(&mut Volumes)) -> String {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        files.iter().for_each(|file| RealDisk.create_dir_all(&at(file)).unwrap());
        let mut volumes = Volumes {
            default_dir: at("own"),
            is_default_persistent: false,
            kafka: vec![at("kafka")],
            mount_points: vec![at("kafka")],
        };
        change(&mut volumes);
        match volumes.choose(given.map(at)) {
            Ok(Choice { dir, warning }) => {
                format!(
                    "{}: {}",
                    dir.strip_prefix(&root).unwrap().display(),
                    warning.unwrap_or_default()
                )
            }
            Err(refusal) => format!("refused: {refusal}"),
        }
    }

    #[test]
    fn a_node_stays_where_it_is_and_a_new_one_takes_an_empty_volume() {
        for (files, given, expected) in [
            (&[][..], None, "kafka/purlin: "),
            (&["kafka/data", "kafka/config/server.properties"], None, "kafka/purlin: "),
            (&["kafka/meta.properties"], None, "refused: "),
            (&["kafka/data/meta.properties"], None, "refused: "),
            (&["kafka/meta.properties"], Some("own"), "own: "),
            (&["kafka/orders-0", "kafka/purlin/joining"], None, "kafka/purlin: "),
            (&["own/meta.properties", "kafka/orders-0"], None, "own: the node stays"),
            (&[], Some("given"), "given: "),
            (&["own/meta.properties"], Some("given"), "own: ignoring"),
            (&["own/meta.properties", "given/meta.properties"], Some("given"), "given: "),
        ] {
            let found = choose(files, given, |_| ());
            assert!(found.starts_with(expected), "{files:?}: {found}");
        }
    }

    #[test]
    fn a_volume_at_the_images_own_directory_takes_a_new_node() {
        let mount = |volumes: &mut Volumes| volumes.is_default_persistent = true;
        assert_eq!(choose(&["kafka/meta.properties"], None, mount), "own: ");
        assert_eq!(choose(&["kafka/purlin/joining"], None, mount), "kafka/purlin: ");
    }

    #[test]
    fn a_volume_at_an_unknown_place_stops_a_new_node_only_if_it_looks_like_a_brokers() {
        let unknown = |volumes: &mut Volumes| volumes.kafka.clear();
        assert!(choose(&["kafka/meta.properties"], None, unknown).contains("kafka/purlin, or"));
        assert_eq!(choose(&["kafka/client.pem"], None, unknown), "own: ");
    }
}
