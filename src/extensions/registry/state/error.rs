//! Errors, as the REST API reports them.

use serde::{Deserialize, Serialize};

/// The API's error codes. Their first three digits are the HTTP status.
pub mod code {
    pub const BAD_REQUEST: u32 = 400;
    pub const UNAUTHENTICATED: u32 = 401;
    pub const NO_ROUTE: u32 = 404;
    pub const WRONG_METHOD: u32 = 405;
    pub const BODY_TIMEOUT: u32 = 408;
    /// The request's content type is not supported.
    pub const MEDIA_TYPE: u32 = 415;
    pub const UNPROCESSABLE: u32 = 422;
    pub const THROTTLED: u32 = 429;
    pub const UNAVAILABLE: u32 = 503;
    pub const FORBIDDEN: u32 = 40301;
    pub(crate) const NO_SUBJECT: u32 = 40401;
    pub const NO_VERSION: u32 = 40402;
    pub const NO_SCHEMA: u32 = 40403;
    pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
    pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub const NO_CONFIG: u32 = 40408;
    pub const NO_MODE: u32 = 40409;
    pub const INCOMPATIBLE: u32 = 40901;
    pub const INVALID_SCHEMA: u32 = 42201;
    pub const INVALID_VERSION: u32 = 42202;
    pub const INVALID_CONFIG: u32 = 42203;
    pub const INVALID_MODE: u32 = 42204;
    pub const NOT_PERMITTED: u32 = 42205;
    /// The version cannot be deleted, because another schema refers to it.
    pub(crate) const REFERENCED: u32 = 42206;
    pub const INVALID_SUBJECT: u32 = 42208;
    pub const TOO_LARGE: u32 = 42209;
    /// A write to the registry's log failed. It may or may not have been stored.
    pub const STORE: u32 = 50001;
    pub const TIMEOUT: u32 = 50002;
    /// Forwarding the request to the registry's leader failed. The leader may or may not have
    /// acted.
    pub const FORWARDING: u32 = 50003;
    /// No leader could serve the request, and nothing was changed.
    pub const NO_LEADER: u32 = 50004;
}

/// Why a request failed. Serialises as the body of the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    #[serde(rename = "error_code")]
    pub code: u32,
    pub message: String,
}

impl Error {
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub fn no_subject(subject: &str) -> Self {
        Self::new(code::NO_SUBJECT, format!("Subject '{subject}' not found."))
    }

    pub fn status(&self) -> u16 {
        let status = if self.code < 1_000 { self.code } else { self.code / 100 };
        u16::try_from(status).unwrap_or(500)
    }
}

impl From<purlin_schema::Error> for Error {
    fn from(error: purlin_schema::Error) -> Self {
        match error {
            purlin_schema::Error::TooLarge(cause) => Self::new(code::TOO_LARGE, cause),
            other => Self::new(code::INVALID_SCHEMA, format!("Invalid schema: {other}")),
        }
    }
}
