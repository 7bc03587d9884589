//! DescribeUserScramCredentials: lists users and their mechanisms. KIP-554.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentials, 0..=0, flexible 0
);

schema! {
    /// The users to describe.
    struct DescribeUserScramCredentialsRequest {
        /// The users; null or empty for all.
        users: Option<Vec<UserName>>, 0.., nullable 0..;
    }

    /// One user.
    struct UserName {
        /// The name.
        name: Str, 0..;
    }

    /// The users.
    struct DescribeUserScramCredentialsResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
        /// One per user.
        results: Vec<DescribeUserScramCredentialsResult>, 0..;
    }

    /// One user.
    struct DescribeUserScramCredentialsResult {
        /// The name.
        user: Str, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The user's credentials.
        credential_infos: Vec<CredentialInfo>, 0..;
    }

    /// The public part of a credential.
    struct CredentialInfo {
        /// 1: SCRAM-SHA-256; 2: SCRAM-SHA-512.
        mechanism: i8, 0..;
        /// The PBKDF2 iteration count.
        iterations: i32, 0..;
    }
}
