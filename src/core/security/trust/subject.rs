//! The identity in a node's certificate: the URI `purlin://CLUSTER/node/ID` among its names.

use super::Error;
use purlin_base::types::NodeId;
use std::fmt;
use x509_parser::extensions::GeneralName;

const SCHEME: &str = "purlin://";
/// Replaces `node/ID` in the URI of a process that has no node id yet.
const JOINING: &str = "joining";
/// The longest that the `CLUSTER` part of the URI may be.
const CLUSTER_BYTES_MAX: usize = 100;

/// Whose certificate it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The cluster id when the built-in CA was created, or a name that the operator chose. It stays
    /// the same even if a forced recovery of the metadata quorum changes the cluster id.
    pub cluster: String,
    /// `None` for a process that may only ask for a node id.
    pub node: Option<NodeId>,
}

impl Subject {
    /// Reads the identity of a DER certificate. Does not verify the certificate.
    pub fn of(certificate: &[u8]) -> Result<Self, Error> {
        let unreadable = || Error("the certificate is not valid X.509".to_owned());
        let (_, parsed) =
            x509_parser::parse_x509_certificate(certificate).map_err(|_| unreadable())?;
        let names = parsed.subject_alternative_name().map_err(|_| unreadable())?;
        let names = names.iter().flat_map(|extension| &extension.value.general_names);
        let mut uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(SCHEME),
            _ => None,
        });
        let only = uris.next().filter(|_| uris.next().is_none());
        only.and_then(Self::parse).ok_or_else(|| {
            Error(format!(
                "the certificate does not name a node; it needs exactly one subject alternative \
                 name of the form URI:{SCHEME}CLUSTER/node/ID"
            ))
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let (cluster, path) = text.split_once('/').filter(|(name, _)| is_cluster_name(name))?;
        let node = match path.strip_prefix("node/") {
            Some(id) if id.bytes().all(|byte| byte.is_ascii_digit()) => {
                Some(NodeId(id.parse().ok()?))
            }
            None if path == JOINING => None,
            _ => return None,
        };
        Some(Self { cluster: cluster.to_owned(), node })
    }
}

pub(super) fn is_cluster_name(name: &str) -> bool {
    (1..=CLUSTER_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{SCHEME}{}/node/{node}", self.cluster),
            None => write!(f, "{SCHEME}{}/{JOINING}", self.cluster),
        }
    }
}
