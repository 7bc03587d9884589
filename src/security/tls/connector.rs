//! The client side of TLS.

use super::{Anchor, Error, provider, verifier};
use rustls::client::WebPkiServerVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// A configuration that trusts `roots`, and presents `identity` if the server asks for one.
pub(crate) fn client_config(
    roots: RootCertStore,
    identity: Option<Arc<CertifiedKey>>,
    checks_name: bool,
) -> Result<Arc<ClientConfig>, Error> {
    let roots = Arc::new(roots);
    let strict = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .build()
        .map_err(|_| Error::new("TLS", "this system has no trusted CAs; set ssl.ca.location"))?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::new("TLS", error))?;
    let builder = if checks_name {
        builder.with_webpki_verifier(strict)
    } else {
        builder.dangerous().with_custom_certificate_verifier(verifier(Anchor::Roots(roots), false))
    };
    Ok(Arc::new(match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    }))
}
