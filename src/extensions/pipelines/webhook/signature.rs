//! Signs the webhook sink's requests with HMAC-SHA256, as the Standard Webhooks specification
//! defines.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

/// The shortest key that the specification allows.
const KEY_BYTES_MIN: usize = 24;

/// One key, or several while the receiver changes to a new one.
#[derive(Clone)]
pub(super) struct Signer(Vec<hmac::Key>);

impl Signer {
    /// Reads secrets that are separated by white space.
    pub(super) fn parse(secrets: &str) -> Result<Self, &'static str> {
        let key = |secret: &str| {
            let base64 = secret.strip_prefix("whsec_")?.trim_end_matches('=');
            let bytes = STANDARD_NO_PAD.decode(base64).ok()?;
            (bytes.len() >= KEY_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        };
        let keys: Option<Vec<_>> = secrets.split_whitespace().map(key).collect();
        keys.filter(|keys| !keys.is_empty()).map(Self).ok_or(
            "must be whsec_ and at least 24 bytes in base64; make one with: echo whsec_$(openssl \
             rand -base64 32)",
        )
    }

    /// The header `webhook-signature`.
    pub(super) fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let sign = |key| {
            let mut context = hmac::Context::with_key(key);
            context.update(format!("{id}.{timestamp}.").as_bytes());
            context.update(body);
            format!("v1,{}", STANDARD.encode(context.sign()))
        };
        self.0.iter().map(sign).collect::<Vec<_>>().join(" ")
    }
}
