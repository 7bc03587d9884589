//! The client side of TLS.

use super::{Anchor, Error, TrustStore, provider, verifier};
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;

/// A configuration that trusts `store`, and presents `identity` if the server asks for a client
/// certificate. With `checks_name`, the server's certificate must also match its host name.
pub fn client_config(
    store: TrustStore,
    identity: Option<Arc<CertifiedKey>>,
    checks_name: bool,
) -> Result<Arc<ClientConfig>, Error> {
    if store.is_empty() {
        return Err(Error::new("TLS", "this system has no trusted CAs; set ssl.ca.location"));
    }
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::new("TLS", error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier(Anchor::Trusted(store), checks_name));
    Ok(Arc::new(match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    }))
}
