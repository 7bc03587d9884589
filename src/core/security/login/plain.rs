//! PLAIN (RFC 4616). Passwords are checked against the stored SCRAM credentials.

use super::exchange::Rejection;
use super::scram;
use crate::access::{Rules, ScramCredential, ScramMechanism};
use crate::limits::login::CREDENTIAL_BYTES_MAX;
use crate::tls::Secret;
use aws_lc_rs::constant_time::verify_slices_are_equal;

/// Parses a PLAIN message into the user name and the password.
pub(super) fn parse(message: &[u8]) -> Result<(String, Secret), Rejection> {
    let malformed = || Rejection::malformed("the PLAIN message is malformed");
    let text = std::str::from_utf8(message).map_err(|_| malformed())?;
    let fields: Vec<&str> = text.splitn(4, '\0').collect();
    let [acting_as, user, password] = fields[..] else { return Err(malformed()) };
    if [user, password].iter().any(|field| !(1..=CREDENTIAL_BYTES_MAX).contains(&field.len())) {
        return Err(malformed());
    }
    if !acting_as.is_empty() && acting_as != user {
        return Err(Rejection::impersonation(user));
    }
    Ok((user.to_owned(), Secret::new(password)))
}

/// Whether `password` matches a credential of `user`. The hashing takes milliseconds. An unknown
/// user is checked against a made-up credential with the default iteration count, so that the time
/// does not reveal whether the user exists.
pub fn verify_password(rules: &Rules, user: &str, password: &str) -> bool {
    let matches = |mechanism: ScramMechanism| {
        let stored = rules.credential(user, mechanism).cloned();
        let stored = stored.unwrap_or_else(|| scram::decoy(mechanism, b"decoy", user));
        let salted =
            mechanism.salted_password(password.as_bytes(), &stored.salt, stored.iterations);
        let derived = ScramCredential::from_salted_password(
            mechanism,
            &salted,
            Vec::new(),
            stored.iterations,
        );
        verify_slices_are_equal(&derived.stored_key, &stored.stored_key).is_ok()
    };
    ScramMechanism::ALL.into_iter().any(matches)
}
