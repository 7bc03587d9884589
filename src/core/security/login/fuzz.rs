//! Feeds arbitrary bytes to every SASL parser.

use super::{ClientExchange, Exchange, Location, Mechanism, Step, TokenSettings, jwks, scram};
use crate::access::ScramMechanism;
use crate::tls::Secret;

/// A JWKS document with one public key, whose private half nobody has.
const KEYS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519",
    "x":"WGZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmU"}]}"#;

/// Treats `data` as the messages of a client, separated by `0xff`.
///
/// # Panics
/// If a login succeeds, which is a bug because there are no users and no valid tokens.
pub fn sasl(data: &[u8]) {
    let settings = TokenSettings {
        jwks: Location::File("unused".into()),
        ca: None,
        refresh_ms: 0,
        issuer: None,
        audiences: Vec::new(),
        user_claim: "sub".to_owned(),
        groups_claim: "groups".to_owned(),
        clock_skew_s: 0,
    };
    let keys = jwks::parse_keys(KEYS.as_bytes()).expect("invariant: the document is valid");
    let _ = jwks::parse_keys(data);
    for mechanism in Mechanism::ALL {
        let mut exchange = Exchange::AwaitingFirstMessage(mechanism);
        for message in data.split(|byte| *byte == 0xff) {
            // Each NUL byte is replaced with the SCRAM nonce, which the fuzzer cannot guess.
            let message = match &exchange {
                Exchange::Challenged(challenge) => challenge.splice_in_nonce(message),
                _ => message.to_vec(),
            };
            let step = match exchange.step(&message, |_, _| None, b"key") {
                Step::CheckToken { token, acting_as } => {
                    let checked = jwks::validate(&settings, &keys, token.expose(), 0);
                    Step::after_token(checked, acting_as.as_deref())
                }
                other => other,
            };
            match step {
                Step::Challenge(_, next) => exchange = next,
                Step::Accept(_, login) => panic!("{login:?} without a credential"),
                _ => break,
            }
        }
    }
    // The same bytes are then fed to a SCRAM client, as the messages of a server.
    let (_, client) =
        scram::Client::start(ScramMechanism::Sha256, "user", Secret::new("password"), "n".into());
    let mut client = ClientExchange::ScramFirst(client);
    for message in data.split(|byte| *byte == 0xff).take(2) {
        assert_ne!(client.step(message), Ok(None), "a server without the password was accepted");
    }
}
