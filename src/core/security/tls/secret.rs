//! Passwords, tokens and keys, in a type that keeps them out of logs and error messages.

use super::pem::{Error, read_file};
use purlin_base::encoding;
use std::fmt;
use std::path::Path;
use zeroize::Zeroizing;

/// A password, token or key. It is cleared when dropped, and compared in constant time.
#[derive(Clone, Default)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(Zeroizing::new(text.into()))
    }

    /// The content of a file, without a byte order mark and the final line break.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let bytes = read_file(path)?;
        let text = encoding::decode(&bytes).map_err(|error| Error::new(path.display(), error))?;
        let text = Zeroizing::new(text.into_owned());
        let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n'));
        Ok(Self::new(line.unwrap_or(&text)))
    }

    /// The secret in clear text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        aws_lc_rs::constant_time::verify_slices_are_equal(self.0.as_bytes(), other.0.as_bytes())
            .is_ok()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}
