//! Entry points for fuzzing private parsers (`tests/simulation/fuzz`). Not part of the API.

use purlin_client_core::Security;
use purlin_security::tls::{self, MappingRules};
use purlin_settings::config::{NodeConfig, StartMode, client_file};

/// The messages of every SASL mechanism, on both sides, and JWKS documents.
pub fn sasl(data: &[u8]) {
    purlin_security::login::fuzz::sasl(data);
}

/// Client files, JAAS, listener lists, mapping rules, PEM and certificate subjects.
pub fn security_settings(data: &[u8]) {
    let _ = tls::subject(&data.into());
    let _ = tls::key_pair(data, data, "input");
    let text = String::from_utf8_lossy(data);
    let (first, rest) = text.split_once('\n').unwrap_or((&text, ""));
    if let Ok(rules) = MappingRules::parse(first) {
        rules.apply(rest);
    }
    // Without `security.protocol`, no file is opened.
    let _ = Security::from_literals([("sasl.jaas.config", &*text)]);
    let mut config = NodeConfig::new(StartMode::Start, "unused".into());
    for (key, value) in client_file::parse(&text).unwrap_or_default() {
        config.broker.set(&key, &value);
    }
    if let Ok(listeners) = config.listeners() {
        assert!(listeners.iter().all(|listener| !listener.bind.host.is_empty()));
    }
}
