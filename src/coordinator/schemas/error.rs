//! Errors, as the REST API reports them.

use crate::schema;
use serde::{Deserialize, Serialize};

/// The API's error codes. Their first three digits are the HTTP status.
pub(crate) mod code {
    pub(crate) const BAD_REQUEST: u32 = 400;
    pub(crate) const UNAUTHENTICATED: u32 = 401;
    pub(crate) const NO_ROUTE: u32 = 404;
    pub(crate) const WRONG_METHOD: u32 = 405;
    pub(crate) const BODY_TIMEOUT: u32 = 408;
    pub(crate) const MEDIA_TYPE: u32 = 415;
    pub(crate) const UNPROCESSABLE: u32 = 422;
    pub(crate) const THROTTLED: u32 = 429;
    pub(crate) const UNAVAILABLE: u32 = 503;
    pub(crate) const FORBIDDEN: u32 = 40301;
    pub(crate) const NO_SUBJECT: u32 = 40401;
    pub(crate) const NO_VERSION: u32 = 40402;
    pub(crate) const NO_SCHEMA: u32 = 40403;
    pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
    pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub(crate) const NO_CONFIG: u32 = 40408;
    pub(crate) const NO_MODE: u32 = 40409;
    pub(crate) const INCOMPATIBLE: u32 = 40901;
    pub(crate) const INVALID_SCHEMA: u32 = 42201;
    pub(crate) const INVALID_VERSION: u32 = 42202;
    pub(crate) const INVALID_CONFIG: u32 = 42203;
    pub(crate) const INVALID_MODE: u32 = 42204;
    pub(crate) const NOT_PERMITTED: u32 = 42205;
    pub(crate) const REFERENCED: u32 = 42206;
    pub(crate) const INVALID_SUBJECT: u32 = 42208;
    pub(crate) const TOO_LARGE: u32 = 42209;
    /// A write may or may not have been stored.
    pub(crate) const STORE: u32 = 50001;
    pub(crate) const TIMEOUT: u32 = 50002;
    /// The leader may or may not have acted.
    pub(crate) const FORWARDING: u32 = 50003;
    /// Nothing was changed.
    pub(crate) const NO_LEADER: u32 = 50004;
}

/// Why a request failed. Serialises as the body of the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    #[serde(rename = "error_code")]
    pub(crate) code: u32,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(code::NO_SUBJECT, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn status(&self) -> u16 {
        let status = if self.code < 1_000 { self.code } else { self.code / 100 };
        u16::try_from(status).unwrap_or(500)
    }
}

impl From<schema::Error> for Error {
    fn from(error: schema::Error) -> Self {
        match error {
            schema::Error::TooLarge(cause) => Self::new(code::TOO_LARGE, cause),
            other => Self::new(code::INVALID_SCHEMA, format!("Invalid schema: {other}")),
        }
    }
}
