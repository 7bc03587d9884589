//! A node's current certificate and CAs, and their renewal.
//!
//! In comments, `DIR` is the data directory. To publish the certificates is to write them to
//! `DIR/tls`, where the Kafka listeners and clients read them. A *keyring* holds the cluster's
//! built-in CAs, of which there are two during a rotation.

use super::join::ClusterSecret;
use super::store::{self, CA_FILE, NODE_FILE, PRIVATE, PUBLIC};
use super::{Credentials, Error, Keyring, PeerFiles, Revision, Subject, now_s, sha256, time_text};
use crate::limits::trust::{BACKDATE_S, CERTIFICATE_LIFETIME_S};
use crate::tls;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Where a node's certificate comes from.
#[derive(Debug, Clone)]
pub enum Source {
    /// The node issues its own certificate with the cluster's built-in CA.
    BuiltIn(Arc<Keyring>),
    /// The operator provides the certificate, key and CAs as PEM files.
    Files(PeerFiles),
}

/// What the built-in CA puts into this node's certificates.
#[derive(Debug, Clone)]
pub struct Issuance {
    /// DNS names and IP addresses.
    pub names: Vec<String>,
    pub lifetime_s: i64,
}

impl Default for Issuance {
    fn default() -> Self {
        Self { names: Vec::new(), lifetime_s: CERTIFICATE_LIFETIME_S }
    }
}

/// A node's own certificate, and the CAs by which it verifies other nodes.
pub struct Trust {
    /// The data directory.
    dir: PathBuf,
    issuance: Issuance,
    /// The pre-shared secret, with which new nodes may join instead of with a token.
    secret: Option<ClusterSecret>,
    /// Whether this node also talks to nodes without TLS.
    allows_plaintext: bool,
    /// The certificate and CAs in use. The lock is held only to copy or replace the pointer, so
    /// that handshakes never wait for a disk.
    current: Mutex<Arc<CredentialState>>,
    /// The lock that serialises changes. It holds what was last written to `DIR/tls`.
    last_published: Mutex<Option<Arc<CredentialState>>>,
}

/// The credentials in use, and what a refresh needs to decide whether to replace them.
struct CredentialState {
    source: Source,
    credentials: Arc<Credentials>,
    created_at_s: i64,
    /// The chain and key that the built-in CA issued, as PEM. `None` with the operator's files.
    pem: Option<Zeroizing<String>>,
    /// A digest of the operator's files, by which a refresh notices a change.
    digest: [u8; 32],
}

/// The certificate, key and CA files.
type Contents = [Zeroizing<Vec<u8>>; 3];

impl PeerFiles {
    /// Returns the contents of the three files, and a digest of them.
    fn read(&self) -> Result<(Contents, [u8; 32]), Error> {
        let read = tls::read_file;
        let contents = [read(&self.certificate)?, read(&self.key)?, read(&self.ca)?];
        let digest = sha256(&contents.each_ref().map(|bytes| sha256(bytes)).concat());
        Ok((contents, digest))
    }

    /// Reads and validates the files. Returns their credentials and their digest.
    fn load(&self) -> Result<(Credentials, [u8; 32]), Error> {
        let ([chain, key, ca], digest) = self.read()?;
        let [name, ca_name] = [&self.certificate, &self.ca].map(|path| path.display().to_string());
        let pair = tls::key_pair(&chain, &key, &name)?;
        // Only the certificates of the CA file are kept, because the file may also hold a private
        // key, and this text is written to a file that everyone can read.
        let authorities = tls::certificates(&ca, &ca_name)?.iter().map(|der| pem(der)).collect();
        let credentials = Credentials::new(pair, None, authorities, &ca_name)
            .map_err(|error| Error(format!("{name}: {error}")))?;
        let expiry_s = credentials.expires_at_s();
        match credentials.verify_own_certificate() {
            Ok(()) if credentials.subject.node.is_some() => Ok((credentials, digest)),
            Ok(()) => Err(Error(format!("{name} names no node id"))),
            Err(_) if expiry_s < now_s() => {
                Err(Error(format!("{name} expired at {}; renew it", time_text(expiry_s))))
            }
            Err(error) => Err(Error(format!(
                "other nodes would reject {name} ({error}); it must be issued by a CA in \
                 {ca_name}, for both serverAuth and clientAuth"
            ))),
        }
    }

    /// Checks the files, and returns the node that they are for.
    pub fn node(&self) -> Result<Option<NodeId>, Error> {
        Ok(self.load()?.0.subject.node)
    }
}

fn pem(der: &[u8]) -> String {
    use base64::Engine as _;
    let line = |bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n";
    let lines: String = der.chunks(48).map(line).collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

impl CredentialState {
    fn new(
        source: Source,
        node: Option<NodeId>,
        issuance: &Issuance,
        now_s: i64,
    ) -> Result<Self, Error> {
        let (credentials, pem, digest) = match &source {
            Source::BuiltIn(keyring) => {
                let subject = Subject { cluster: keyring.cluster().to_owned(), node };
                let Issuance { names, lifetime_s } = issuance;
                let node_certificate =
                    keyring.signer().issue(&subject, names, now_s, *lifetime_s)?;
                // This node shows a separate certificate to joining nodes. It comes from the newest
                // CA, because a join token names that CA, while early in a rotation the previous CA
                // still issues `node_certificate`.
                let join_certificate = keyring.newest().issue(&subject, &[], now_s, *lifetime_s)?;
                let [key, join_key] = [&node_certificate, &join_certificate].map(|issued| {
                    tls::key_pair(issued.chain.as_bytes(), issued.key.as_bytes(), "the certificate")
                });
                let credentials =
                    Credentials::new(key?, Some(join_key?), keyring.certificates(), "the CA")?;
                (
                    credentials,
                    Some((node_certificate.chain + &node_certificate.key).into()),
                    [0; 32],
                )
            }
            Source::Files(files) => {
                let (credentials, digest) = files.load()?;
                if let Some(node) = node.filter(|node| Some(*node) != credentials.subject.node) {
                    let path = files.certificate.display();
                    let subject = &credentials.subject;
                    return Err(Error(format!("{path} is for {subject}, but this is node {node}")));
                }
                (credentials, None, digest)
            }
        };
        Ok(Self { source, credentials: Arc::new(credentials), created_at_s: now_s, pem, digest })
    }

    /// Whether the certificate is due for renewal, or the operator's files have changed.
    fn is_stale(&self, issuance: &Issuance, now_s: i64) -> Result<bool, Error> {
        match &self.source {
            // A certificate is renewed after two thirds of its lifetime. It is valid from
            // `BACKDATE_S` before it was issued, so it is also renewed if the clock was set back to
            // more than `BACKDATE_S / 2` before its issue.
            Source::BuiltIn(_) => {
                let fresh = -BACKDATE_S / 2..issuance.lifetime_s * 2 / 3;
                Ok(!fresh.contains(&(now_s - self.created_at_s)))
            }
            Source::Files(files) => Ok(files.read()?.1 != self.digest),
        }
    }
}

impl Trust {
    /// Issues or loads the certificate. Writes nothing.
    pub fn new(
        dir: &Path,
        source: Source,
        node: Option<NodeId>,
        issuance: Issuance,
    ) -> Result<Self, Error> {
        let current = CredentialState::new(source, node, &issuance, now_s())?;
        Ok(Self {
            dir: dir.to_owned(),
            issuance,
            secret: None,
            allows_plaintext: false,
            current: Mutex::new(Arc::new(current)),
            last_published: Mutex::default(),
        })
    }

    /// Loads the certificates of the stopped node in `dir`. Returns `None` if none are stored.
    pub fn load_for_stopped_node(dir: &Path, node: NodeId) -> Result<Option<Arc<Self>>, Error> {
        let open = |source| Self::new(dir, source, Some(node), Issuance::default()).map(Arc::new);
        store::load(dir)?.map(open).transpose()
    }

    /// Sets the pre-shared secret, with which new nodes may join instead of with a token.
    pub fn with_secret(self, secret: Option<ClusterSecret>) -> Self {
        Self { secret, ..self }
    }

    /// Sets whether this node also talks to nodes without TLS, as it must while a cluster migrates
    /// to TLS.
    pub fn with_plaintext(self, allows_plaintext: bool) -> Self {
        Self { allows_plaintext, ..self }
    }

    pub fn secret(&self) -> Option<&ClusterSecret> {
        self.secret.as_ref()
    }

    pub fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }

    fn current(&self) -> Arc<CredentialState> {
        Arc::clone(&self.current.lock())
    }

    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.current().credentials)
    }

    /// The built-in CAs, or `None` if the node uses the operator's files.
    pub fn keyring(&self) -> Option<Arc<Keyring>> {
        match &self.current().source {
            Source::BuiltIn(keyring) => Some(Arc::clone(keyring)),
            Source::Files(_) => None,
        }
    }

    /// Switches to a certificate for the node id that the cluster assigned. Blocks on the disk.
    pub fn switch_to_node_id(&self, node: NodeId) -> Result<(), Error> {
        let _writer = self.last_published.lock();
        let current = self.current();
        if current.credentials.subject.node != Some(node) {
            let next =
                CredentialState::new(current.source.clone(), Some(node), &self.issuance, now_s())?;
            *self.current.lock() = Arc::new(next);
        }
        Ok(())
    }

    /// Renews a built-in certificate that is due, or reloads changed files, and updates `DIR/tls`.
    /// After an error the last valid certificate stays in use. Blocks on the disk.
    pub fn refresh(&self, now_s: i64) -> Result<(), Error> {
        let mut written = self.last_published.lock();
        let current = self.current();
        if current.is_stale(&self.issuance, now_s)? {
            let node = current.credentials.subject.node;
            let next = CredentialState::new(current.source.clone(), node, &self.issuance, now_s)?;
            let expires = time_text(next.credentials.expires_at_s());
            purlin_base::info!(expires, "node certificate renewed");
            *self.current.lock() = Arc::new(next);
        }
        self.publish(&mut written)
    }

    /// Stores and uses `keyring` if it is newer, and returns the revision in use. Blocks on the
    /// disk.
    pub fn adopt(&self, keyring: Keyring) -> Result<Revision, Error> {
        let mut written = self.last_published.lock();
        let Some(current_keyring) =
            self.keyring().filter(|current_keyring| current_keyring.cluster() == keyring.cluster())
        else {
            return Err(Error("this node does not use that cluster's built-in CA".to_owned()));
        };
        let revision = keyring.revision();
        let stage = keyring.stage();
        if revision > current_keyring.revision() {
            let source = Source::BuiltIn(keyring.into());
            let node = self.credentials().subject.node;
            let next = CredentialState::new(source, node, &self.issuance, now_s())?;
            store::save(&self.dir, &next.source)?;
            *self.current.lock() = Arc::new(next);
            purlin_base::info!(?stage, "CA rotation advanced");
        }
        self.publish(&mut written)?;
        Ok(revision.max(current_keyring.revision()))
    }

    /// Deletes the keys from the disk, as the last act of a removed node.
    pub fn erase(&self) -> Result<(), Error> {
        let _writer = self.last_published.lock();
        store::erase(&self.dir)
    }

    /// Whether `DIR/tls` has a certificate, possibly of an earlier start.
    pub fn has_published(&self) -> bool {
        self.dir.join(CA_FILE).exists()
            && (self.keyring().is_none() || self.dir.join(NODE_FILE).exists())
    }

    fn publish(&self, written: &mut Option<Arc<CredentialState>>) -> Result<(), Error> {
        let current = self.current();
        if written.as_ref().is_some_and(|written| Arc::ptr_eq(written, &current)) {
            return Ok(());
        }
        let authorities = current.credentials.authorities.as_bytes();
        store::replace(&self.dir.join(CA_FILE), authorities, PUBLIC)?;
        if let Some(pem) = &current.pem {
            store::replace(&self.dir.join(NODE_FILE), pem.as_bytes(), PRIVATE)?;
        }
        *written = Some(current);
        Ok(())
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").field("subject", &self.credentials().subject).finish()
    }
}
