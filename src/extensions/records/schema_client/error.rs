//! The errors of the schema registry's client, classified by how a caller should react.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The cluster has no schema registry.
    #[error("this cluster runs no schema registry")]
    Absent,
    /// A bad URL or setting.
    #[error("{0}")]
    Settings(String),
    /// A later attempt may succeed.
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    /// The registry has rejected the request. `code` is its `error_code`, whose first three digits
    /// are the HTTP status.
    #[error("{message}")]
    Refused { code: u32, message: String },
    /// This schema or record is at fault.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    pub const VERSION_NOT_FOUND: u32 = 40402;
    /// The code for a new schema that is incompatible with the subject's earlier versions.
    pub const INCOMPATIBLE: u32 = 40901;
    pub const INVALID_SCHEMA: u32 = 42201;
    /// The code for an operation that the registry does not permit, as in read-only mode.
    pub const NOT_PERMITTED: u32 = 42205;
    /// The code for a schema that cannot be deleted, because another schema refers to it.
    pub const REFERENCED: u32 = 42206;

    pub fn code(&self) -> Option<u32> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    pub fn is_not_found(&self) -> bool {
        self.code().is_some_and(|code| code / 100 == 404)
    }

    /// Whether the login failed, or lacks a right.
    pub fn is_forbidden(&self) -> bool {
        self.code().is_some_and(|code| matches!(code / 100, 401 | 403))
    }
}

/// Turns a "not found" error into `None`.
pub fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}
