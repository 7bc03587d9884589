//! The public keys of a JWKS document (RFC 7517), and JWS signatures (RFC 7518).
//!
//! The keys verify OAUTHBEARER tokens. Like Kafka, this module accepts the ways in which identity
//! providers deviate from the RFCs: padded or standard base64, and numbers with extra or missing
//! leading zeros.

use aws_lc_rs::signature::{self as lc, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::Value;

/// A key that may sign tokens.
#[derive(Debug)]
pub(super) struct SigningKey {
    /// The key id (`kid`), by which a token names its key.
    pub(super) id: Option<String>,
    material: KeyMaterial,
}

/// The numbers that make up a public key.
#[derive(Debug)]
enum KeyMaterial {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An elliptic-curve key. Its curve decides the algorithm.
    Point {
        curve: &'static Curve,
        bytes: Vec<u8>,
    },
}

#[derive(Debug)]
struct Curve {
    name: &'static str,
    /// The names of the JWS algorithms that use this curve.
    algorithms: &'static [&'static str],
    coordinate_bytes: usize,
    verifier: &'static dyn lc::VerificationAlgorithm,
}

static CURVES: [Curve; 4] = [
    Curve {
        name: "P-256",
        algorithms: &["ES256"],
        coordinate_bytes: 32,
        verifier: &lc::ECDSA_P256_SHA256_FIXED,
    },
    Curve {
        name: "P-384",
        algorithms: &["ES384"],
        coordinate_bytes: 48,
        verifier: &lc::ECDSA_P384_SHA384_FIXED,
    },
    Curve {
        name: "P-521",
        algorithms: &["ES512"],
        coordinate_bytes: 66,
        verifier: &lc::ECDSA_P521_SHA512_FIXED,
    },
    Curve {
        name: "Ed25519",
        algorithms: &["EdDSA", "Ed25519"],
        coordinate_bytes: 32,
        verifier: &lc::ED25519,
    },
];

/// Decodes base64 in either alphabet, with any padding and white space.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const ENGINE: GeneralPurpose = GeneralPurpose::new(
        &base64::alphabet::URL_SAFE,
        GeneralPurposeConfig::new()
            .with_decode_padding_mode(DecodePaddingMode::RequireNone)
            .with_decode_allow_trailing_bits(true),
    );
    let text = text.replace('+', "-").replace('/', "_").replace([' ', '\t', '\r', '\n'], "");
    ENGINE.decode(text.trim_end_matches('=')).ok()
}

/// Whether any key could verify the JWS algorithm of that name.
pub(super) fn is_supported(algorithm: &str) -> bool {
    rsa_parameters(algorithm).is_some()
        || CURVES.iter().any(|curve| curve.algorithms.contains(&algorithm))
}

fn rsa_parameters(algorithm: &str) -> Option<&'static lc::RsaParameters> {
    Some(match algorithm {
        "RS256" => &lc::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &lc::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &lc::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &lc::RSA_PSS_2048_8192_SHA256,
        "PS384" => &lc::RSA_PSS_2048_8192_SHA384,
        "PS512" => &lc::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

/// Whether a key's fields `use` and `key_ops` allow verification. An empty `key_ops` counts as
/// unset, because some serialisers write it that way.
fn allows_verification(entry: &Value) -> bool {
    let has_operation = match &entry["key_ops"] {
        Value::Array(operations) => {
            operations.is_empty() || operations.iter().any(|operation| operation == "verify")
        }
        other => other.is_null(),
    };
    has_operation && (entry["use"].is_null() || entry["use"] == "sig")
}

/// Decodes a base64 field of a key as a big-endian number without leading zeros.
fn number(entry: &Value, field: &str) -> Option<Vec<u8>> {
    let bytes = decode_base64(entry[field].as_str()?)?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

impl SigningKey {
    /// Reads one entry of a JWKS document. Returns `None` for a key that is malformed or not for
    /// signatures, and for a symmetric one, with which anyone could sign.
    pub(super) fn parse(entry: &Value) -> Option<Self> {
        if !allows_verification(entry) {
            return None;
        }
        let curve = CURVES.iter().find(|curve| entry["crv"] == curve.name);
        let material = match (entry["kty"].as_str()?, curve) {
            ("RSA", _) => {
                KeyMaterial::Rsa { modulus: number(entry, "n")?, exponent: number(entry, "e")? }
            }
            ("EC", Some(curve)) => {
                // The key is encoded as an uncompressed point: the byte 4, then x and y.
                let mut bytes = vec![4];
                for coordinate in [number(entry, "x")?, number(entry, "y")?] {
                    let padding = curve.coordinate_bytes.checked_sub(coordinate.len())?;
                    bytes.extend(std::iter::repeat_n(0, padding).chain(coordinate));
                }
                KeyMaterial::Point { curve, bytes }
            }
            ("OKP", Some(curve)) => {
                KeyMaterial::Point { curve, bytes: decode_base64(entry["x"].as_str()?)? }
            }
            _ => return None,
        };
        Some(Self { id: entry["kid"].as_str().map(str::to_owned), material })
    }

    /// Whether this key signed `message` with the JWS algorithm of that name.
    pub(super) fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            KeyMaterial::Point { curve, bytes } => {
                curve.algorithms.contains(&algorithm)
                    && UnparsedPublicKey::new(curve.verifier, bytes)
                        .verify(message, signature)
                        .is_ok()
            }
            KeyMaterial::Rsa { modulus, exponent } => {
                let Some(parameters) = rsa_parameters(algorithm) else { return false };
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                key.verify(parameters, message, signature).is_ok()
            }
        }
    }
}
