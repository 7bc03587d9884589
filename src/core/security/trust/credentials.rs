//! The TLS configurations of the rpc port, on which nodes talk to each other. They use TLS 1.3
//! without resumption. The ALPN protocol says whether a connection is for calls, for joining or for
//! updating the CAs.

use super::{Error, Subject};
use crate::tls::{self, Anchor};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig};
use std::sync::Arc;

/// The ALPN protocol of calls between nodes.
pub const PEER_PROTOCOL: &[u8] = b"purlin/1";
/// The ALPN protocol by which a node without a certificate asks for the CAs.
pub const JOIN_PROTOCOL: &[u8] = b"purlin-join/1";
/// The ALPN protocol by which a member sends newer CAs to another.
pub const KEYRING_PROTOCOL: &[u8] = b"purlin-keyring/1";

/// A node's certificate and the CAs that it trusts, at one moment.
#[derive(Debug)]
pub struct Credentials {
    /// The identity that this node's certificate states.
    pub(crate) subject: Subject,
    /// This node's certificate chain and private key.
    pub key: Arc<CertifiedKey>,
    /// The trusted CAs, as PEM.
    pub(crate) authorities: String,
    /// The configuration for accepting other members, which must show a certificate.
    pub server: Arc<ServerConfig>,
    /// The configuration for joining nodes, which need no client certificate. It exists only with
    /// the built-in CA.
    pub join_server: Option<Arc<ServerConfig>>,
    /// The configuration for connecting to other members, without ALPN protocols.
    client: ClientConfig,
    /// Checks a certificate against the trusted CAs.
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Credentials {
    pub(super) fn new(
        key: Arc<CertifiedKey>,
        join_key: Option<Arc<CertifiedKey>>,
        authorities: String,
        source: &str,
    ) -> Result<Self, Error> {
        let subject = Subject::of(key.end_entity_cert()?)?;
        let roots = Arc::new(tls::roots(authorities.as_bytes(), source)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), tls::provider());
        let verifier = verifier.build().map_err(|error| Error(format!("{source}: {error}")))?;
        let server = server(&key, verifier.clone(), &[PEER_PROTOCOL, KEYRING_PROTOCOL])?;
        let without_client_auth =
            |key| self::server(&key, WebPkiClientVerifier::no_client_auth(), &[JOIN_PROTOCOL]);
        let join_server = join_key.map(without_client_auth).transpose()?;
        let mut client = client(Anchor::Roots(roots))?
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
        client.resumption = Resumption::disabled();
        Ok(Self { subject, key, authorities, server, join_server, client, verifier })
    }

    /// A client configuration that offers these ALPN protocols.
    pub fn client(&self, protocols: Vec<Vec<u8>>) -> Arc<ClientConfig> {
        let mut config = self.client.clone();
        config.alpn_protocols = protocols;
        Arc::new(config)
    }

    /// Whether a peer with the same CAs would accept this node's certificate now.
    pub(super) fn verify_own_certificate(&self) -> Result<(), rustls::Error> {
        let (leaf, chain) =
            self.key.cert.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        self.verifier.verify_client_cert(leaf, chain, UnixTime::now()).map(drop)
    }

    /// Reads the peer's identity from the chain that the handshake has verified. Fails if the peer
    /// belongs to another cluster.
    pub fn peer(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<Subject, Error> {
        let certificate = chain.and_then(<[_]>::first);
        let peer = Subject::of(certificate.ok_or(rustls::Error::NoCertificatesPresented)?)?;
        if peer.cluster != self.subject.cluster {
            return Err(Error(format!(
                "the certificate is of cluster {}, not of {}",
                peer.cluster, self.subject.cluster
            )));
        }
        Ok(peer)
    }

    /// When this node's certificate expires, in seconds since the Unix epoch.
    pub fn expires_at_s(&self) -> i64 {
        self.key.cert.first().and_then(tls::not_after).unwrap_or_default()
    }

    /// When the last of the trusted CAs expires.
    pub fn ca_expires_at_s(&self) -> i64 {
        let all = tls::certificates(self.authorities.as_bytes(), "the CA").unwrap_or_default();
        all.iter().filter_map(tls::not_after).max().unwrap_or_default()
    }
}

/// The client configuration of a node that has no certificate yet. `pin` is the SHA-256 fingerprint
/// of the cluster's CA. Without it any server is accepted, and must then prove that it knows the
/// pre-shared secret.
pub fn joining_config(pin: Option<[u8; 32]>) -> Result<Arc<ClientConfig>, Error> {
    let mut config = client(pin.map_or(Anchor::Any, Anchor::Pinned))?.with_no_client_auth();
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// A temporary self-signed certificate, with which the admin port answers health probes until the
/// node has its real certificate.
pub fn placeholder() -> Result<Arc<CertifiedKey>, Error> {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let chain = generated.cert.pem();
    let key = generated.signing_key.serialize_pem();
    Ok(tls::key_pair(chain.as_bytes(), key.as_bytes(), "the temporary certificate")?)
}

fn server(
    key: &Arc<CertifiedKey>,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn client(
    anchor: Anchor,
) -> Result<ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, Error> {
    // No host name is checked: a node is known by its `Subject`, at any address.
    Ok(ClientConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(tls::verifier(anchor, false)))
}
