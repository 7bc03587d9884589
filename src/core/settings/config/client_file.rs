//! Reads a Kafka client's properties file, in kcat's syntax or Java's. Errors never quote its
//! lines, which may hold passwords.

use super::file::{self, Entries, is_bare_key};
use super::{Error, properties};
use std::path::Path;

/// Prefixes of keys that only Java clients have. A file with such a key is parsed in Java's syntax,
/// where a backslash is an escape. In kcat's syntax it is not.
const JAVA_KEYS: [&str; 3] = ["sasl.jaas.config", "ssl.keystore.", "ssl.truststore."];

/// The keys and values of the file, in order.
pub fn read_client_file(path: &Path) -> Result<Entries, String> {
    let text = file::read_text(path).map_err(|error| match error {
        Error::Unreadable { error, .. } => error.to_string(),
        Error::Syntax { reason, .. } => reason,
        other => other.to_string(),
    })?;
    parse(&text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Parses the text of such a file, in the syntax that its keys indicate.
pub fn parse(text: &str) -> Result<Entries, String> {
    let lines = || text.lines().map(str::trim);
    if lines().any(|line| JAVA_KEYS.iter().any(|key| line.starts_with(key))) {
        return properties::parse(text)
            .map_err(|reason| reason.split(": ").next().unwrap_or_default().to_owned());
    }
    let entry = |(index, line): (usize, &str)| match line.split_once('=') {
        Some((key, value)) if is_bare_key(key.trim()) => {
            // Java's `Properties.store` writes a colon as `\:`, so this escape is undone in
            // addresses.
            let value = match key.trim() {
                "bootstrap.servers" => value.replace("\\:", ":"),
                _ => value.to_owned(),
            };
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err(format!("line {} is not KEY=VALUE", index + 1)),
    };
    let is_setting = |(_, line): &(usize, &str)| !line.is_empty() && !line.starts_with(['#', '!']);
    lines().enumerate().filter(is_setting).map(entry).collect()
}
