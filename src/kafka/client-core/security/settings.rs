//! Security settings under librdkafka's keys, translated from Java's where needed.

use super::jaas;
use purlin_security::tls::Secret;
use std::collections::BTreeMap;
use std::path::Path;

/// The keys that are stored.
pub(super) const KEYS: [&str; 19] = [
    "security.protocol",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.endpoint.identification.algorithm",
    "sasl.mechanism",
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.token",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "https.ca.location",
];

/// Alternative keys, mostly Java's, each with the key that it stands for.
const ALIASES: [(&str, &str); 8] = [
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
    ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    ("ssl.keystore.key", "ssl.key.pem"),
    ("ssl.keystore.location", "ssl.certificate.location"),
    ("ssl.truststore.certificates", "ssl.ca.pem"),
    ("ssl.truststore.location", "ssl.ca.location"),
];

/// Keys that are accepted and ignored. The type and password of a keystore or truststore are not
/// needed: its format is recognised by its content, and an encrypted store is an error when it is
/// read.
const IGNORED_KEYS: [&str; 10] = [
    "enable.sasl.oauthbearer.unsecure.jwt",
    "sasl.login.callback.handler.class",
    "sasl.oauthbearer.header.urlencode",
    "ssl.enabled.protocols",
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// librdkafka's switch for checking certificates. Only `true` is accepted.
const VERIFICATION_KEY: &str = "enable.ssl.certificate.verification";

/// Whether `key` has the prefix of a security setting, even if it is not a supported one.
pub(super) fn is_key(key: &str) -> bool {
    ["security.", "ssl.", "sasl.", "https.", "enable.ssl.", "enable.sasl."]
        .iter()
        .any(|prefix| key.starts_with(prefix))
}

#[derive(Default)]
pub(super) struct Settings {
    values: BTreeMap<&'static str, Secret>,
    /// Whether values of the form `${env:NAME}` and `${file:PATH}` are replaced.
    expands: bool,
}

impl Settings {
    /// Settings whose values may refer to variables and files.
    pub(super) fn with_expansion() -> Self {
        Self { expands: true, ..Self::default() }
    }

    /// The value, with a reference to a variable or file replaced if `expands` is set.
    fn expand_if_enabled(&self, value: &str) -> Result<Secret, String> {
        if self.expands { expanded(value) } else { Ok(Secret::new(value)) }
    }

    /// Sets a key, or removes it if the value is empty. No error quotes the value.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let value = self
            .expand_if_enabled(value)
            .map_err(|why| format!("{}: {why}", key.escape_debug()))?;
        let value = value.expose();
        match key {
            "sasl.jaas.config" => self.set_jaas(value)?,
            // An empty value is Java's way to say `none`.
            "ssl.endpoint.identification.algorithm" if value.is_empty() => {
                self.store("ssl.endpoint.identification.algorithm", "none");
            }
            VERIFICATION_KEY if value.eq_ignore_ascii_case("true") => {}
            VERIFICATION_KEY => {
                return Err(format!(
                    "{VERIFICATION_KEY}=false is not supported; set ssl.ca.location, and if the host \
                     name differs, ssl.endpoint.identification.algorithm=none"
                ));
            }
            _ if IGNORED_KEYS.contains(&key) => {}
            _ => {
                let alias = ALIASES
                    .iter()
                    .find(|(alias_key, _)| *alias_key == key)
                    .map(|(_, stored_key)| *stored_key);
                let stored_key =
                    alias.or_else(|| KEYS.into_iter().find(|stored_key| *stored_key == key));
                self.store(stored_key.ok_or_else(|| unknown(key))?, value);
            }
        }
        Ok(())
    }

    fn store(&mut self, key: &'static str, value: &str) {
        // Setting a `.location` key removes the matching `.pem` key, whose inline text would
        // otherwise take precedence over the file.
        if let Some(stem) = key.strip_suffix(".location") {
            self.values.remove(format!("{stem}.pem").as_str());
        }
        if value.is_empty() {
            self.values.remove(key);
        } else {
            self.values.insert(key, Secret::new(value));
        }
    }

    fn set_jaas(&mut self, text: &str) -> Result<(), String> {
        let options = jaas::options(text).ok_or(
            "sasl.jaas.config is malformed; write MODULE required username=\"…\" password=\"…\";",
        )?;
        let mut extensions = Vec::new();
        for (name, value) in &options {
            let key = match name.as_str() {
                "username" => "sasl.username",
                "password" => "sasl.password",
                "clientId" => "sasl.oauthbearer.client.id",
                "clientSecret" => "sasl.oauthbearer.client.secret",
                "scope" => "sasl.oauthbearer.scope",
                "ssl.truststore.location" => "https.ca.location",
                other => {
                    let extension = other.strip_prefix("extension_");
                    extensions.extend(extension.map(|name| format!("{name}={}", value.expose())));
                    continue;
                }
            };
            let value = self.expand_if_enabled(value.expose())?;
            self.store(key, value.expose());
        }
        self.store("sasl.oauthbearer.extensions", &extensions.join(","));
        Ok(())
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(Secret::expose)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.values.iter().map(|(key, value)| (*key, value.expose()))
    }
}

/// The error message for an unknown key, which suggests a similar one if there is any.
fn unknown(key: &str) -> String {
    let shown: String = key.escape_debug().take(100).collect();
    let names =
        KEYS.into_iter().chain(ALIASES.map(|(alias_key, _)| alias_key)).chain(["sasl.jaas.config"]);
    match names.map(|name| (strsim::osa_distance(&shown, name), name)).min() {
        Some((0..=3, name)) => format!("unknown client setting '{shown}'; did you mean '{name}'?"),
        _ => format!("the client setting '{shown}' is not supported; remove it"),
    }
}

/// Replaces `${env:NAME}` and `${file:PATH}`.
pub fn expanded(value: &str) -> Result<Secret, String> {
    let reference = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    match reference.and_then(|reference| reference.split_once(':')) {
        Some(("env", name)) => std::env::var(name)
            .map(Secret::new)
            .map_err(|_| format!("the variable {name:?} is not set, or is not UTF-8")),
        Some(("file", path)) => Secret::read(Path::new(path)).map_err(|error| error.to_string()),
        _ => Ok(Secret::new(value)),
    }
}

/// Restores the line breaks of PEM text that a properties file has joined into one line.
pub(super) fn unfold_pem(text: &str) -> String {
    let text = text.replace("\\n", "\n");
    let mut unfolded = String::new();
    for (index, part) in text.split("-----").enumerate() {
        if index % 2 == 1 {
            unfolded.extend(["-----", part, "-----\n"]);
        } else {
            unfolded.extend(part.split_whitespace().flat_map(|line| [line, "\n"]));
        }
    }
    unfolded
}
