//! The server's side of one SASL exchange. It chooses the step that follows each message of the
//! client, and leaves the slow checks of passwords and tokens to its caller.

use super::{Mechanism, oauth, plain, scram};
use crate::access::{ScramCredential, ScramMechanism, TokenGroups};
use crate::tls::Secret;

/// Why a login failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The cause in one word, such as `bad_credentials`, for use as a metric label.
    pub reason: &'static str,
    /// The text for the client and the audit log. It never tells whether a user exists.
    pub message: String,
    /// The name that the client claimed.
    pub user: Option<String>,
}

impl Rejection {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), user: None }
    }

    pub fn malformed(message: &str) -> Self {
        Self::new("malformed", message)
    }

    pub fn bad_credentials(user: &str) -> Self {
        Self::new("bad_credentials", "wrong user name or password").with_user(user)
    }

    /// The rejection of a client that asks to act as a user other than the one it logs in as.
    pub(crate) fn impersonation(user: &str) -> Self {
        Self::new("impersonation", "the authorization id differs from the user name")
            .with_user(user)
    }

    /// Adds the user name that the client claimed.
    pub fn with_user(self, user: &str) -> Self {
        Self { user: Some(user.to_owned()), ..self }
    }
}

/// A successful login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// How long the credential stays valid, if it expires.
    pub valid_ms: Option<u64>,
    /// The access groups that an OAuth token names for the user. A password login has none.
    pub groups: TokenGroups,
}

impl Login {
    fn with_password(user: String) -> Self {
        Self { user, valid_ms: None, groups: TokenGroups::default() }
    }
}

/// The state between two messages of the client.
#[derive(Debug)]
pub enum Exchange {
    AwaitingFirstMessage(Mechanism),
    /// The SCRAM challenge was sent, and the client's proof comes next.
    Challenged(Box<scram::Challenge>),
    /// The token was rejected. OAUTHBEARER fails only once the client has acknowledged the error.
    AwaitingErrorAck(Rejection),
}

/// What follows a message of the client.
#[derive(Debug)]
pub enum Step {
    /// Send these bytes, and handle the client's next message with this state.
    Challenge(Vec<u8>, Exchange),
    /// Send these bytes; the client is authenticated.
    Accept(Vec<u8>, Login),
    Reject(Rejection),
    /// The client has acknowledged OAUTHBEARER's error challenge, so its login fails now.
    Acknowledged(Rejection),
    /// Check the password, and continue with [`Step::after_password`].
    CheckPassword {
        user: String,
        password: Secret,
    },
    /// Check the token, and continue with [`Step::after_token`].
    CheckToken {
        token: Secret,
        /// The user that the client asks to act as (SASL's authorization id).
        acting_as: Option<String>,
    },
}

impl Exchange {
    /// The user name, if the client's next message is a SCRAM proof.
    pub fn proving_user(&self) -> Option<&str> {
        match self {
            Self::Challenged(challenge) => Some(&challenge.user),
            _ => None,
        }
    }

    /// Handles a message of the client. `credential` looks up a user's stored SCRAM credential. An
    /// unknown user gets a made-up one, whose salt is derived from `decoy_key` so that it is the
    /// same at each attempt. Unauthenticated clients must not know that key.
    pub fn step(
        self,
        message: &[u8],
        credential: impl FnOnce(&str, ScramMechanism) -> Option<ScramCredential>,
        decoy_key: &[u8],
    ) -> Step {
        let step = match self {
            Self::AwaitingFirstMessage(Mechanism::Scram(mechanism)) => {
                scram::ClientFirst::parse(message).map(|first| {
                    let decoy = scram::decoy(mechanism, decoy_key, &first.user);
                    let credential = credential(&first.user, mechanism).unwrap_or(decoy);
                    let (reply, next) = first.challenge(mechanism, credential, &scram::nonce());
                    Step::Challenge(reply, Self::Challenged(Box::new(next)))
                })
            }
            Self::Challenged(challenge) => challenge
                .verify(message)
                .map(|reply| Step::Accept(reply, Login::with_password(challenge.user))),
            Self::AwaitingFirstMessage(Mechanism::Plain) => {
                plain::parse(message).map(|(user, password)| Step::CheckPassword { user, password })
            }
            Self::AwaitingFirstMessage(Mechanism::OAuthBearer) => oauth::parse(message)
                .map(|(token, acting_as)| Step::CheckToken { token, acting_as }),
            Self::AwaitingErrorAck(rejection) => Ok(Step::Acknowledged(rejection)),
        };
        step.unwrap_or_else(Step::Reject)
    }
}

impl Step {
    /// The step after a PLAIN password was checked. The reply is empty, because old versions of
    /// franz-go fail on any other.
    pub fn after_password(user: String, matches: bool) -> Self {
        if matches {
            Self::Accept(Vec::new(), Login::with_password(user))
        } else {
            Self::Reject(Rejection::bad_credentials(&user))
        }
    }

    /// The step after an OAUTHBEARER token was checked. `acting_as` is the authorization id that
    /// the client sent, which must be the token's own user.
    pub fn after_token(checked: Result<Login, Rejection>, acting_as: Option<&str>) -> Self {
        match checked {
            Ok(login) if acting_as.is_some_and(|other| other != login.user) => {
                Self::Reject(Rejection::impersonation(&login.user))
            }
            Ok(login) => Self::Accept(Vec::new(), login),
            Err(rejection) => Self::Challenge(
                oauth::ERROR_CHALLENGE.to_vec(),
                Exchange::AwaitingErrorAck(rejection),
            ),
        }
    }
}
