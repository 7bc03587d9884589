//! `purlin dev --secure`: the administrator's login, as settings files and environment variables
//! for clients.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use purlin_client_core::Security;
use purlin_node::secure::Options;
use purlin_security::random;
use purlin_security::tls::Secret;
use purlin_security::trust::join::ClusterSecret;
use purlin_security::trust::store::{CA_FILE, PRIVATE, replace};
use purlin_terminal::failure::Failure;
use std::path::Path;

/// The administrator's user name.
pub(super) const USER: &str = "admin";

pub(super) fn new_password() -> String {
    URL_SAFE_NO_PAD.encode(random::<24>())
}

/// The security options of a node's first start. The password is also the secret with which the
/// other nodes join.
pub(super) fn node_options(password: &str) -> Result<Options, Failure> {
    Ok(Options {
        is_secure: true,
        secret: Some(ClusterSecret::new(password).map_err(|error| Failure::plain(error.0))?),
        admin_password: Some(Secret::new(password)),
        ..Options::default()
    })
}

/// Client settings with librdkafka's keys.
pub(super) struct Login([(&'static str, String); 5]);

impl Login {
    pub(super) fn new(data_dir: &Path, password: &str) -> Self {
        Self([
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.ca.location", data_dir.join(CA_FILE).display().to_string()),
            ("sasl.mechanism", "SCRAM-SHA-256".to_owned()),
            ("sasl.username", USER.to_owned()),
            ("sasl.password", password.to_owned()),
        ])
    }

    pub(super) fn security(&self) -> Result<Security, Failure> {
        Ok(Security::from_literals(self.0.iter().map(|(key, value)| (key, value)))?)
    }

    /// Writes a settings file for librdkafka and one for Java. Returns environment variables that
    /// name these files, and one variable for each setting.
    pub(super) fn publish(
        &self,
        directory: &Path,
        bootstrap: &str,
    ) -> Result<Vec<(String, String)>, Failure> {
        let librdkafka: String =
            self.0.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let java = self.security()?.to_java(&[]).map_err(Failure::plain)?;
        let write = |name: &str, lines: &str| {
            let path = directory.join(name);
            let text = format!("bootstrap.servers={bootstrap}\n{lines}");
            replace(&path, text.as_bytes(), PRIVATE).map_err(|error| Failure::plain(error.0))?;
            Ok::<_, Failure>(path.display().to_string())
        };
        let librdkafka_file = write("client.properties", &librdkafka)?;
        let files = ["PURLIN_COMMAND_CONFIG", "KAFKA_CLIENT_CONFIG", "KCAT_CONFIG"]
            .map(|name| (name.to_owned(), librdkafka_file.clone()))
            .into_iter()
            .chain([("KAFKA_JAVA_CLIENT_CONFIG".to_owned(), write("java.properties", &java)?)]);
        let jaas = java.lines().filter_map(|line| line.split_once('='));
        let jaas = jaas.filter(|(key, _)| *key == "sasl.jaas.config");
        let settings = self.0.iter().map(|(key, value)| (*key, value.as_str())).chain(jaas);
        let variable = |(key, value): (&str, &str)| {
            (format!("KAFKA_{}", key.replace('.', "_").to_ascii_uppercase()), value.to_owned())
        };
        Ok(files.chain(settings.map(variable)).collect())
    }
}
