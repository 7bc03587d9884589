//! Where a node of the container image keeps its data, and how it finds its cluster.

mod volumes;

use super::{Error, data_dir, settings};
use purlin_settings::config::{
    self, HostPort, IMAGE_VARIABLE, Image, KafkaFiles, NodeFlags, ResolvedSettings,
};
use std::path::PathBuf;
use volumes::{Choice, Volumes};

const KAFKA_DIR_VARIABLES: [&str; 4] =
    ["KAFKA_CFG_LOG_DIRS", "KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIR", "KAFKA_LOG_DIR"];

/// Whether this process runs in the container image.
pub fn is_inside() -> bool {
    std::env::var_os(IMAGE_VARIABLE).is_some_and(|value| value == "true")
}

/// Whether a new node creates a cluster or joins one, as the container's Kafka settings imply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Kafka's environment variables name no other node, so this one forms a cluster by itself.
    Alone,
    /// The node is the first of the listed voters. It creates the cluster, unless another voter
    /// already belongs to a cluster.
    FirstVoter,
    /// It joins the cluster that the first voter creates.
    Joiner,
}

/// The data directory and the role that were chosen for this container's node.
#[derive(Debug)]
pub struct Plan {
    pub data_dir: PathBuf,
    /// Why the data is not where the user may expect it.
    pub warning: Option<String>,
    pub role: Role,
}

impl Plan {
    /// # Errors
    /// When a new node could not keep its data on the volume that was mounted for it.
    pub fn of(flags: &NodeFlags) -> Result<Self, Error> {
        Ok(Self::with_settings(flags)?.0)
    }

    fn with_settings(flags: &NodeFlags) -> Result<(Self, ResolvedSettings), config::Error> {
        // A config file that is a pipe is skipped. A pipe can be read only once, and the node still
        // has to read it when it starts.
        let config = flags.config.clone().filter(|path| path.is_file());
        let flags = NodeFlags { config, ..flags.clone() };
        let choice = match &flags.data_dir {
            Some(dir) => Ok(Choice { dir: dir.clone(), warning: None }),
            None => Volumes::find(kafka_log_dirs()).choose(settings::given_data_dir(&flags)),
        };
        let Choice { dir: data_dir, warning } =
            choice.map_err(|reason| config::Error::BadValue {
                key: "data-dir".to_owned(),
                value: volumes::DATA_DIR.to_owned(),
                source_name: "the image's defaults".to_owned(),
                reason,
            })?;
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
        Ok((Self { data_dir, warning, role }, resolved))
    }
}

/// The address at which commands in this container reach its node. It is `None` outside the image,
/// before the node has begun to use its data directory, or if the default port 9092 will do.
pub fn own_address() -> Option<HostPort> {
    let (plan, resolved) = is_inside().then(|| Plan::with_settings(&NodeFlags::default()))?.ok()?;
    let listeners =
        resolved.config.listeners().ok().filter(|_| data_dir::has_begun(&plan.data_dir))?;
    if !Image::has_listeners_from_kafka(&resolved.settings)
        && listeners.iter().any(|listener| listener.bind.port == 9092)
    {
        return None;
    }
    Some(reachable(listeners.into_iter().next()?.bind))
}

/// Where this container reaches its node's admin port. Outside the image, it is the default address.
pub fn own_admin_address() -> HostPort {
    let inspected = is_inside().then(|| Plan::with_settings(&NodeFlags::default()).ok()).flatten();
    inspected.map(|(_, resolved)| reachable(resolved.config.admin)).unwrap_or_else(|| {
        HostPort::parse(config::ADMIN_ADDRESS_DEFAULT)
            .expect("invariant: the default is an address")
    })
}

/// The address at which to connect to a local listener: loopback, if it is bound to a wildcard.
fn reachable(bound: HostPort) -> HostPort {
    if bound.is_wildcard() { HostPort { host: "127.0.0.1".to_owned(), ..bound } } else { bound }
}

/// The data directories that Kafka's variables and files name.
fn kafka_log_dirs() -> Vec<PathBuf> {
    let dirs = KAFKA_DIR_VARIABLES
        .into_iter()
        .find_map(|name| std::env::var(name).ok())
        .unwrap_or_default();
    let dirs = purlin_settings::entries(&dirs).map(PathBuf::from);
    dirs.chain(KafkaFiles::find().log_dirs()).collect()
}
