//! SASL mechanisms, for both sides of a connection.

mod basic;
mod client;
mod exchange;
pub(crate) mod fuzz;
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

pub(crate) use basic::{BasicLogins, BasicRefusal};
pub(crate) use client::{ClientExchange, Credentials};
pub(crate) use exchange::{Exchange, Login, Rejection, Step};
pub(crate) use guesses::Guesses;
pub(crate) use http::Location;
pub(crate) use jwks::{TokenSettings, TokenValidator};
pub(crate) use pending::{PendingLogin, PendingLogins};
pub(crate) use plain::verify_password;
pub(crate) use protocol::{Mechanism, Protocol};
pub(crate) use throttle::Throttle;
pub(crate) use token::{ClientCredentials, TokenSource};
