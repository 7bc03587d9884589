//! Writes client settings as `--command-config` and `kcat -F` read them.

use super::command_config::BOOTSTRAP;
use super::failure::{Failure, warn};
use purlin_client_core::{Address, Cluster};
use purlin_security::trust::store::PRIVATE;
use purlin_settings::config::client_file::parse;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use zeroize::Zeroizing;

/// The keys and values of a client file, in order.
type Entries = Vec<(String, String)>;

/// Renders the settings as a file. Paths become absolute, so that it works in any directory.
pub fn render(mut entries: Entries) -> Result<Zeroizing<String>, Failure> {
    for (key, value) in &mut entries {
        if let Some(path) = value.strip_prefix("${file:").and_then(|rest| rest.strip_suffix('}')) {
            *value = format!("${{file:{}}}", absolute(path)?);
        } else if key.ends_with(".location") && !value.is_empty() && !value.starts_with("${") {
            *value = absolute(value)?;
        } else if value.contains("-----BEGIN") {
            // A PEM value is joined into one line. The client restores the line breaks when it
            // reads it.
            *value = value.split_whitespace().collect::<Vec<_>>().join(" ");
        }
    }
    let lines = |backslash: &str| {
        let line =
            |(key, value): &(String, String)| format!("{key}={}\n", value.replace('\\', backslash));
        Zeroizing::new(entries.iter().map(line).collect::<String>())
    };
    // The parser treats a backslash as an escape only if the file has the Java client's keys. So
    // the text is rendered with single and with doubled backslashes, and the first form that parses
    // back to the same settings is used.
    let reads_back = |text: &Zeroizing<String>| {
        !text.contains('\r') && parse(text).is_ok_and(|parsed| parsed == entries)
    };
    [lines("\\"), lines("\\\\")].into_iter().find(reads_back).ok_or_else(|| {
        let why = "a client file cannot hold a value with a line break, or a space at either end";
        Failure::Usage(format!("{why}; refer to it as ${{file:PATH}} or ${{env:NAME}}"))
    })
}

fn absolute(path: &str) -> Result<String, Failure> {
    Ok(std::path::absolute(path)?.display().to_string())
}

/// Builds the client settings of a SCRAM user: this command's broker addresses and TLS trust
/// settings, with the user's name and password.
pub fn for_user(cluster: &Cluster, name: &str, password: &str) -> Result<Entries, Failure> {
    if [name, password]
        .iter()
        .any(|value| value.starts_with("${env:") || value.starts_with("${file:"))
    {
        let why = "a client file would read this name or password as a reference";
        return Err(Failure::Usage(why.to_owned()));
    }
    let properties = || cluster.security().properties();
    let protocol = properties().find(|(key, _)| *key == "security.protocol");
    let protocol = protocol.map_or(String::new(), |(_, name)| name.to_ascii_uppercase());
    if !protocol.starts_with("SASL_") {
        warn(&format!(
            "this listener takes no passwords; set {BOOTSTRAP} in the file to one that does"
        ));
    }
    let addresses: Vec<String> =
        cluster.options().bootstrap.iter().map(Address::to_string).collect();
    let addresses = addresses.join(",");
    let protocol = if protocol.ends_with("SSL") { "SASL_SSL" } else { "SASL_PLAINTEXT" };
    // Only the trust settings are copied, never this command's own certificate or login.
    let trust = properties()
        .filter(|(key, _)| key.starts_with("ssl.ca.") || key.starts_with("ssl.endpoint."));
    let login =
        [("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.username", name), ("sasl.password", password)];
    let mut entries = vec![(BOOTSTRAP, addresses.as_str()), ("security.protocol", protocol)];
    entries.extend(trust.chain(login));
    Ok(entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// Creates a file that only its owner can read. An existing file is not replaced, because it may
/// hold the only copy of a password.
pub fn create(path: &Path, text: &str) -> Result<(), Failure> {
    let failed = |error| format!("cannot create {}: {error}", path.display());
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path);
    let mut file = file.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => Failure::new(failed(error), "name a new file"),
        _ => Failure::plain(failed(error)),
    })?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| {
        let _ = fs::remove_file(path);
        Failure::plain(failed(error))
    })
}
