//! Where a node of the container image keeps its data, and how it finds its cluster.
//!
//! Invariant: a directory that holds anything of Kafka's is never written to.

use super::{data_dir, settings};
use crate::config::{HostPort, IMAGE_VARIABLE, Image, NodeFlags, Resolved};
use crate::env::disk::{Disk as _, RealDisk};
use crate::env::mounts::Mounts;
use rustix::fs::Access;
use std::path::{Path, PathBuf};

/// The image's own volume.
const DATA_DIR: &str = "/var/lib/purlin";

/// Where the images of Apache, Confluent and Bitnami have their volumes.
const KAFKA_DIRS: [&str; 3] = ["/var/lib/kafka/data", "/bitnami/kafka", "/kafka"];
const KAFKA_DIR_VARIABLES: [&str; 4] =
    ["KAFKA_CFG_LOG_DIRS", "KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIR", "KAFKA_LOG_DIR"];

/// A node's directory within one of Kafka's.
const SUBDIRECTORY: &str = "purlin";

/// Whether this process runs in the container image.
pub fn is_inside() -> bool {
    std::env::var_os(IMAGE_VARIABLE).is_some_and(|value| value == "true")
}

/// What a new node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Kafka's variables name no other node.
    Alone,
    /// It creates the cluster, unless another voter has one.
    FirstVoter,
    Joiner,
}

#[derive(Debug)]
pub struct Plan {
    pub data_dir: PathBuf,
    /// Why the data is not where the user may expect it.
    pub warning: Option<String>,
    pub role: Role,
}

impl Plan {
    pub fn of(flags: &NodeFlags) -> Self {
        Self::with_settings(flags).0
    }

    fn with_settings(flags: &NodeFlags) -> (Self, Resolved) {
        // A pipe can be read only once, and the start needs it.
        let config = flags.config.clone().filter(|path| path.is_file());
        let flags = NodeFlags { config, ..flags.clone() };
        let (data_dir, warning) = match &flags.data_dir {
            Some(dir) => (dir.clone(), None),
            None => {
                let mounts = Mounts::read();
                let own = Path::new(DATA_DIR);
                // Whoever mounts a volume there wants a new node's data on it.
                let mut volumes = kafka_volumes(&mounts);
                volumes.retain(|volume| {
                    !mounts.is_lasting(own) || data_dir::has_begun(&volume.join(SUBDIRECTORY))
                });
                place(own, settings::given_data_dir(&flags), &volumes)
            }
        };
        let resolved = settings::inspect_in(
            &NodeFlags { data_dir: Some(data_dir.clone()), ..flags },
            false,
            true,
        );
        let role = match resolved.config.broker.provisions().is_first_voter {
            Some(true) => Role::FirstVoter,
            Some(false) => Role::Joiner,
            None => Role::Alone,
        };
        (Self { data_dir, warning, role }, resolved)
    }
}

/// Where commands in this container reach its node, unless that is the usual port.
pub fn own_address() -> Option<HostPort> {
    let (plan, resolved) = is_inside().then(|| Plan::with_settings(&NodeFlags::default()))?;
    let listeners =
        resolved.config.listeners().ok().filter(|_| data_dir::has_begun(&plan.data_dir))?;
    if !Image::has_kafkas_listeners(&resolved.settings)
        && listeners.iter().any(|listener| listener.bind.port == 9092)
    {
        return None;
    }
    let bound = listeners.into_iter().next()?.bind;
    Some(if bound.is_wildcard() {
        HostPort { host: "127.0.0.1".to_owned(), ..bound }
    } else {
        bound
    })
}

/// Kafka's data directories that are on a volume.
fn kafka_volumes(mounts: &Mounts) -> Vec<PathBuf> {
    let named = KAFKA_DIR_VARIABLES
        .into_iter()
        .find_map(|name| std::env::var(name).ok())
        .unwrap_or_default();
    let dirs = crate::settings::entries(&named).chain(KAFKA_DIRS).map(PathBuf::from);
    dirs.filter(|dir| mounts.is_lasting(dir)).collect()
}

/// Chooses the data directory. A node that exists stays where it is, wherever a new one would go.
fn place(own: &Path, given: Option<PathBuf>, volumes: &[PathBuf]) -> (PathBuf, Option<String>) {
    let at = own.display();
    if let Some(given) = given {
        // Earlier images ignored this setting, and so have the node in their own volume.
        let is_stale = given != own && data_dir::has_begun(own) && !data_dir::has_begun(&given);
        let warning =
            format!("ignoring the data directory {}, because the node is in {at}", given.display());
        return if is_stale { (own.to_owned(), Some(warning)) } else { (given, None) };
    }
    let is_taken = data_dir::has_begun(own);
    let mut candidates = volumes.iter().map(|volume| volume.join(SUBDIRECTORY));
    if let Some(dir) = candidates.find(|dir| !is_taken && data_dir::has_begun(dir)) {
        return (dir, None);
    }
    let Some(volume) = volumes.first() else { return (own.to_owned(), None) };
    let Some(cause) =
        obstacle(volume).or(is_taken.then_some("was mounted after the node's first start"))
    else {
        return (volume.join(SUBDIRECTORY), None);
    };
    let warning = format!(
        "the data is in {at}, because the volume at {} {cause}; mount a volume at {at}, or the data is lost with the container",
        volume.display()
    );
    (own.to_owned(), Some(warning))
}

/// Why a new node cannot keep its data on a volume that was mounted for Kafka.
fn obstacle(volume: &Path) -> Option<&'static str> {
    let entries = RealDisk.list(volume).unwrap_or_default();
    let existing = volume.ancestors().find(|dir| dir.exists()).unwrap_or(volume);
    if entries.iter().any(|entry| ![SUBDIRECTORY, "lost+found"].contains(&entry.name.as_str())) {
        Some("holds Kafka's files, which are left alone")
    } else {
        rustix::fs::access(existing, Access::WRITE_OK)
            .is_err()
            .then_some("is not writable for this user")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stays_where_it_is_and_a_new_one_takes_an_empty_volume() {
        for (files, given, expected, warning) in [
            (&[][..], None, "kafka/purlin", ""),
            (&["kafka/meta.properties"], None, "own", "Kafka's files"),
            (&["kafka/orders-0", "kafka/purlin/joining"], None, "kafka/purlin", ""),
            (&["own/meta.properties"], None, "own", "mounted after"),
            (&[], Some("given"), "given", ""),
            (&["own/meta.properties"], Some("given"), "own", "ignoring"),
            (&["own/meta.properties", "given/meta.properties"], Some("given"), "given", ""),
        ] {
            let root = tempfile::tempdir().unwrap();
            let at = |path: &str| root.path().join(path);
            files.iter().for_each(|file| RealDisk.create_dir_all(&at(file)).unwrap());
            let (dir, found) = place(&at("own"), given.map(at), &[at("kafka")]);
            assert_eq!((dir, found.is_some()), (at(expected), !warning.is_empty()), "{files:?}");
            assert!(found.unwrap_or_default().contains(warning));
        }
    }
}
