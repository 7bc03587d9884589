//! A certificate authority and a token issuer for tests.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Writes a file by renaming, as certificate managers do. Returns its path.
pub fn replace(path: &Path, text: &str) -> String {
    let new = path.with_extension("new");
    std::fs::write(&new, text).expect("writable");
    std::fs::rename(&new, path).expect("renamed");
    path.display().to_string()
}

/// A CA that keeps its files in a folder.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    folder: PathBuf,
    /// The path of its certificate.
    pub file: String,
}

impl Authority {
    pub fn new(folder: &Path, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("signed");
        let file = replace(&folder.join(format!("{name}.pem")), &certificate.pem());
        Self { issuer: Issuer::new(params, key), folder: folder.to_owned(), file }
    }

    /// Writes `<name>.pem` with a key, and a certificate for 127.0.0.1 whose subject is
    /// `OU=Tests,CN=<name>`. Returns its path.
    pub fn issue(&self, name: &str) -> String {
        self.issue_until(name, 2200)
    }

    /// As [`Self::issue`], expiring when `year` begins.
    pub fn issue_until(&self, name: &str, year: i32) -> String {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationalUnitName, "Tests");
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        replace(
            &self.folder.join(format!("{name}.pem")),
            &(certificate.pem() + &key.serialize_pem()),
        )
    }
}

/// An identity provider's signing key.
pub struct TokenIssuer {
    id: String,
    key: KeyPair,
}

impl TokenIssuer {
    pub fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
        }
    }

    /// A JWKS document with this key.
    pub fn jwks(&self) -> String {
        let (x, y) = self.key.public_key_raw()[1..].split_at(32);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y}]}).to_string()
    }

    /// A token for the audience `purlin`.
    pub fn token(&self, user: &str, valid_s: i64) -> String {
        let now = super::now_ms() / 1000;
        self.sign(&json!({"sub": user, "aud": "purlin", "iat": now - 7200, "exp": now + valid_s}))
    }

    pub fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.id.clone());
        let key = EncodingKey::from_ec_der(&self.key.serialize_der());
        jsonwebtoken::encode(&header, claims, &key).expect("signed")
    }
}
