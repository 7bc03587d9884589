//! AlterUserScramCredentials: sets and removes passwords. KIP-554.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(
    AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse,
    AlterUserScramCredentials, 0..=0, flexible 0
);

schema! {
    /// The changes.
    struct AlterUserScramCredentialsRequest {
        /// Credentials to remove.
        deletions: Vec<ScramCredentialDeletion>, 0..;
        /// Credentials to set.
        upsertions: Vec<ScramCredentialUpsertion>, 0..;
    }

    /// A credential to remove.
    struct ScramCredentialDeletion {
        /// The user.
        name: Str, 0..;
        /// 1: SCRAM-SHA-256; 2: SCRAM-SHA-512.
        mechanism: i8, 0..;
    }

    /// A credential to set.
    struct ScramCredentialUpsertion {
        /// The user.
        name: Str, 0..;
        /// 1: SCRAM-SHA-256; 2: SCRAM-SHA-512.
        mechanism: i8, 0..;
        /// The PBKDF2 iteration count.
        iterations: i32, 0..;
        /// The salt.
        salt: Bytes, 0..;
        /// RFC 5802's `SaltedPassword`. A secret: never log it.
        salted_password: Bytes, 0..;
    }

    /// The outcomes.
    struct AlterUserScramCredentialsResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// One per user.
        results: Vec<AlterUserScramCredentialsResult>, 0..;
    }

    /// The outcome for one user.
    struct AlterUserScramCredentialsResult {
        /// The name.
        user: Str, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
