//! The keyring: a cluster's built-in CAs with their private keys, which sign node certificates. A
//! rotation replaces the CA with a new one, in stages.
//!
//! Invariant: two nodes whose keyrings are one stage apart still trust each other. So a rotation
//! advances only once every member has the current stage.

use super::subject::is_cluster_name;
use super::{Error, Subject, mac, sha256};
use crate::limits::trust::{BACKDATE_S, CA_LIFETIME_S};
use crate::{random, tls};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use zeroize::Zeroizing;

/// The version of the stored JSON format.
const FORMAT_VERSION: u32 = 1;

/// One CA.
#[derive(Clone)]
pub struct Authority {
    /// The CA's certificate, of which `der` is the binary form.
    pem: String,
    der: CertificateDer<'static>,
    key_pem: Zeroizing<String>,
}

/// How far a rotation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// There is one CA.
    Stable,
    /// Both CAs are trusted, and the old one signs.
    Announced,
    /// Both CAs are trusted, and the new one signs.
    Switched,
}

/// The version of a keyring, by which a node tells the newer of two. The serial number rises with
/// each stage. The digest, which is the newest CA's fingerprint, breaks the tie between two
/// rotations that began at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision {
    /// The number of stages so far, which is 1 for a new keyring.
    serial: u64,
    digest: [u8; 32],
}

impl Revision {
    /// Whether no rotation has ever begun.
    pub fn is_first(self) -> bool {
        self.serial == 1
    }
}

/// The CAs that a cluster trusts.
#[derive(Clone)]
pub struct Keyring {
    /// The cluster's name, which is also part of the name of each CA.
    cluster: String,
    serial: u64,
    stage: Stage,
    newest: Authority,
    /// The old CA, which is present exactly while a rotation is in progress.
    previous: Option<Authority>,
}

/// A keyring as it is written to its JSON file.
#[derive(Serialize, Deserialize)]
struct StoredKeyring {
    format: u32,
    cluster: String,
    serial: u64,
    stage: Stage,
    newest: StoredAuthority,
    previous: Option<StoredAuthority>,
    /// CRC-32C of the compact JSON, computed with this field set to 0.
    checksum: u32,
}

impl StoredKeyring {
    fn encode(&self) -> Zeroizing<Vec<u8>> {
        serde_json::to_vec(self).expect("invariant: strings and numbers encode").into()
    }
}

/// A CA's certificate and private key, both as PEM.
#[derive(Serialize, Deserialize)]
struct StoredAuthority {
    certificate: String,
    key: String,
}

/// A certificate chain and its key, as PEM.
pub struct IssuedCertificate {
    pub chain: String,
    pub(super) key: Zeroizing<String>,
}

/// The common fields of a new certificate. Its validity is backdated by `BACKDATE_S`.
fn parameters(name: &str, now_s: i64, lifetime_s: i64) -> CertificateParams {
    let at = |unix_s: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s.max(0).unsigned_abs())
    };
    let mut parameters = CertificateParams::default();
    parameters.not_before = at(now_s - BACKDATE_S);
    parameters.not_after = at(now_s + lifetime_s);
    parameters.serial_number = Some(SerialNumber::from_slice(&random::<16>()));
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

impl Authority {
    fn generate(cluster: &str, serial: u64, now_s: i64) -> Result<Self, Error> {
        // Clients look an issuer up by its name, so two trusted CAs must not share one.
        let mut parameters =
            parameters(&format!("Purlin CA {serial} of {cluster}"), now_s, CA_LIFETIME_S);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = parameters.self_signed(&key)?;
        let pem = certificate.pem();
        let der = certificate.der().clone();
        Ok(Self { pem, der, key_pem: key.serialize_pem().into() })
    }

    fn load(stored: StoredAuthority) -> Result<Self, Error> {
        let key_pem = Zeroizing::new(stored.key);
        let pair = tls::key_pair(stored.certificate.as_bytes(), key_pem.as_bytes(), "the CA")?;
        let der = pair.end_entity_cert()?.clone().into_owned();
        Ok(Self { pem: stored.certificate, der, key_pem })
    }

    fn to_stored(&self) -> StoredAuthority {
        StoredAuthority { certificate: self.pem.clone(), key: self.key_pem.to_string() }
    }

    /// SHA-256 of the certificate.
    pub fn fingerprint(&self) -> [u8; 32] {
        sha256(&self.der)
    }

    pub fn expires_at_s(&self) -> i64 {
        tls::not_after(&self.der).unwrap_or_default()
    }

    /// Derives a secret that only holders of this CA's key can compute.
    pub(super) fn derive(&self, parts: &[&[u8]]) -> Zeroizing<[u8; 32]> {
        mac(self.key_pem.as_bytes(), parts).into()
    }

    /// Issues a certificate with a new key, valid for both a TLS server and a TLS client. The chain
    /// includes this CA's certificate, because a joining node knows only the CA's fingerprint.
    pub fn issue(
        &self,
        subject: &Subject,
        names: &[String],
        now_s: i64,
        lifetime_s: i64,
    ) -> Result<IssuedCertificate, Error> {
        let name =
            subject.node.map_or("purlin-joining".to_owned(), |id| format!("purlin-node-{id}"));
        let mut parameters = parameters(&name, now_s, lifetime_s);
        parameters.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        parameters.subject_alt_names.push(SanType::URI(subject.to_string().try_into()?));
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.der, KeyPair::from_pem(&self.key_pem)?)?;
        let key = KeyPair::generate()?;
        let chain = parameters.signed_by(&key, &issuer)?.pem() + &self.pem;
        Ok(IssuedCertificate { chain, key: key.serialize_pem().into() })
    }
}

impl Keyring {
    /// Creates a keyring with the first CA of a cluster.
    pub fn generate(cluster: &str, now_s: i64) -> Result<Self, Error> {
        let newest = Authority::generate(cluster, 1, now_s)?;
        let cluster = cluster.to_owned();
        Ok(Self { cluster, serial: 1, stage: Stage::Stable, newest, previous: None })
    }

    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        // Only the line number is reported, because serde's messages quote the input, which holds
        // keys.
        let mut stored: StoredKeyring = serde_json::from_slice(bytes)
            .map_err(|error| Error(format!("it is malformed in line {}", error.line())))?;
        if stored.format != FORMAT_VERSION {
            return Err(Error(format!("its format {} is of a newer release", stored.format)));
        }
        if std::mem::take(&mut stored.checksum) != crc32c::crc32c(&stored.encode()) {
            return Err(Error("its checksum is wrong".to_owned()));
        }
        let StoredKeyring { cluster, serial, stage, newest, previous, .. } = stored;
        if !is_cluster_name(&cluster) || (stage == Stage::Stable) != previous.is_none() {
            return Err(Error("its fields contradict each other".to_owned()));
        }
        let previous = previous.map(Authority::load).transpose()?;
        Ok(Self { cluster, serial, stage, newest: Authority::load(newest)?, previous })
    }

    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut stored = StoredKeyring {
            format: FORMAT_VERSION,
            cluster: self.cluster.clone(),
            serial: self.serial,
            stage: self.stage,
            newest: self.newest.to_stored(),
            previous: self.previous.as_ref().map(Authority::to_stored),
            checksum: 0,
        };
        stored.checksum = crc32c::crc32c(&stored.encode());
        stored.encode()
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    pub fn revision(&self) -> Revision {
        Revision { serial: self.serial, digest: self.newest.fingerprint() }
    }

    /// The newest CA. A join token, with which a new node enters the cluster, holds its
    /// fingerprint, and a secret derived from its key. A rotation therefore revokes all tokens as
    /// soon as it begins.
    pub(crate) fn newest(&self) -> &Authority {
        &self.newest
    }

    /// The CA that issues node certificates.
    pub fn signer(&self) -> &Authority {
        self.previous.as_ref().filter(|_| self.stage == Stage::Announced).unwrap_or(&self.newest)
    }

    /// The trusted CAs, oldest first.
    pub fn authorities(&self) -> impl Iterator<Item = &Authority> {
        self.previous.iter().chain([&self.newest])
    }

    /// The certificates of the trusted CAs, as PEM.
    pub fn certificates(&self) -> String {
        self.authorities().map(|authority| authority.pem.as_str()).collect()
    }

    /// The keyring of the next stage.
    pub fn advance(&self, now_s: i64) -> Result<Self, Error> {
        let mut next = Self { serial: self.serial.saturating_add(1), ..self.clone() };
        match self.stage {
            Stage::Stable => {
                next.newest = Authority::generate(&self.cluster, next.serial, now_s)?;
                (next.stage, next.previous) = (Stage::Announced, Some(self.newest.clone()));
            }
            Stage::Announced => next.stage = Stage::Switched,
            Stage::Switched => (next.stage, next.previous) = (Stage::Stable, None),
        }
        Ok(next)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, stage, .. } = self;
        f.debug_struct("Keyring").field("serial", serial).field("stage", stage).finish()
    }
}
