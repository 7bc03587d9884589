//! Authenticates clients: SASL's PLAIN, SCRAM and OAUTHBEARER for both sides of a connection, and
//! HTTP Basic logins.
//!
//! A rejection never tells a client whether a user exists. [`GuessLimiter`] and [`Throttle`] limit
//! the rate of failed logins, and [`PendingLogins`] the number of unauthenticated connections.

mod basic;
mod client;
mod exchange;
pub mod fuzz;
mod groups_claim;
mod guesses;
mod http;
mod jwks;
mod oauth;
mod pending;
mod plain;
mod protocol;
mod scram;
mod signing_key;
#[cfg(test)]
mod tests;
mod throttle;
mod token;

pub use basic::BasicLogins;
pub use basic::BasicRefusal;
pub(crate) use client::ClientExchange;
pub use client::Credentials;
pub use exchange::Exchange;
pub use exchange::Login;
pub use exchange::Rejection;
pub use exchange::Step;
pub use guesses::GuessLimiter;
pub use http::Location;
pub use jwks::TokenSettings;
pub use jwks::TokenValidator;
pub use pending::PendingLogin;
pub use pending::PendingLogins;
pub use plain::verify_password;
pub use protocol::Mechanism;
pub use protocol::Protocol;
pub use throttle::Throttle;
pub use token::ClientCredentials;
pub use token::TokenSource;
