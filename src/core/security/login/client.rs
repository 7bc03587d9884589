//! The client's side of one SASL exchange.

use super::{Mechanism, TokenSource, oauth, scram};
use crate::access::ScramMechanism;
use crate::tls::Secret;

/// What a client logs in with.
#[derive(Debug, Clone)]
pub enum Credentials {
    Scram {
        mechanism: ScramMechanism,
        user: String,
        password: Secret,
    },
    Plain {
        user: String,
        password: Secret,
    },
    /// An OAUTHBEARER login, with the source of its token and its SASL extensions.
    Token {
        source: TokenSource,
        extensions: Vec<String>,
    },
}

/// The state between two messages of the server.
#[derive(Debug)]
pub enum ClientExchange {
    /// The client has sent its first SCRAM message, and waits for the server's challenge.
    ScramFirst(scram::Client),
    /// The client has sent its proof. This holds the final message that it expects, by which the
    /// server proves that it knows the credential.
    ScramFinal(Secret),
    /// The client has sent its PLAIN user name and password.
    Plain,
    /// The client has sent its OAUTHBEARER token.
    Token,
}

impl Credentials {
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Scram { mechanism, .. } => Mechanism::Scram(*mechanism),
            Self::Plain { .. } => Mechanism::Plain,
            Self::Token { .. } => Mechanism::OAuthBearer,
        }
    }

    /// The first message. Fails only if no token is available.
    pub async fn start(&self) -> Result<(Vec<u8>, ClientExchange), String> {
        Ok(match self {
            Self::Scram { mechanism, user, password } => {
                let (message, client) =
                    scram::Client::start(*mechanism, user, password.clone(), scram::nonce());
                (message, ClientExchange::ScramFirst(client))
            }
            Self::Plain { user, password } => {
                (format!("\0{user}\0{}", password.expose()).into_bytes(), ClientExchange::Plain)
            }
            Self::Token { source, extensions } => {
                (oauth::first_message(&source.token().await?, extensions), ClientExchange::Token)
            }
        })
    }
}

impl ClientExchange {
    /// The response to a message of the server, or `None` once the login is complete.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::ScramFirst(client) => {
                let (response, expected) = client.prove(message)?;
                *self = Self::ScramFinal(expected);
                Ok(Some(response))
            }
            Self::ScramFinal(expected) => {
                let text = String::from_utf8_lossy(message);
                if Secret::new(text.split(',').next().unwrap_or_default()) != *expected {
                    return Err("the broker did not prove that it knows this user".to_owned());
                }
                Ok(None)
            }
            Self::Token if !message.is_empty() => {
                Ok(Some(oauth::SEPARATOR.to_string().into_bytes()))
            }
            Self::Plain | Self::Token => Ok(None),
        }
    }
}
