//! `--command-config` and `-X`: the client settings of a command.

use super::failure::{Failure, warn};
use crate::client::Security;
use crate::config::read_client_file;
use crate::schema_client::Outside;
use std::path::PathBuf;

pub(super) const BOOTSTRAP: &str = "bootstrap.servers";
const REGISTRY_URL: &str = "schema.registry.url";
const CLIENT_ID: &str = "client.id";
const REQUEST_TIMEOUT: &str = "request.timeout.ms";

/// Variables that override the file, with their keys.
const VARIABLES: [(&str, &str); 2] =
    [("PURLIN_SASL_USERNAME", "sasl.username"), ("PURLIN_SASL_PASSWORD", "sasl.password")];

/// Where client settings come from.
#[derive(Clone, Default, clap::Args)]
pub(super) struct CommandConfig {
    /// Client settings for TLS and SASL, with librdkafka's or Java's keys
    #[arg(long, env = "PURLIN_COMMAND_CONFIG", value_name = "FILE")]
    pub(super) command_config: Option<PathBuf>,
    /// One client setting, such as sasl.username=alice; may be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    pub(super) client_setting: Vec<String>,
}

/// `-X` may hold a password.
impl std::fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommandConfig").field("file", &self.command_config).finish_non_exhaustive()
    }
}

/// The merged settings.
#[derive(Debug, Clone)]
pub(super) struct ClientSettings {
    pub(super) security: Security,
    /// Those that are not about security, in order.
    pub(super) others: Vec<(String, String)>,
}

/// The settings of a file and of `-X`, not yet merged.
pub(super) struct Given {
    file: Vec<(String, String)>,
    flags: Vec<(String, String)>,
}

impl CommandConfig {
    pub(super) fn load(&self) -> Result<ClientSettings, Failure> {
        ClientSettings::new(self.read()?.merged())
    }

    pub(super) fn read(&self) -> Result<Given, Failure> {
        let (mut file, mut flags) = (Vec::new(), Vec::new());
        if let Some(path) = &self.command_config {
            file = read_client_file(path)
                .map_err(|why| Failure::Usage(format!("cannot use {}: {why}", path.display())))?;
            if file.is_empty() {
                warn(&format!("{} contains no settings", path.display()));
            }
        }
        for pair in &self.client_setting {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                Failure::Usage("write -X as KEY=VALUE, such as sasl.username=alice".to_owned())
            })?;
            flags.push((key.trim().to_owned(), value.to_owned()));
        }
        file.iter().try_for_each(|(key, _)| check_key(key, false))?;
        flags.iter().try_for_each(|(key, _)| check_key(key, true))?;
        Ok(Given { file, flags })
    }
}

impl Given {
    pub(super) fn bootstrap(&self) -> Option<&str> {
        bootstrap_of(&self.flags).or(bootstrap_of(&self.file))
    }

    /// Puts a context's settings first. A file's login replaces the context's whole, so that one
    /// user's password is never sent with another's certificate.
    pub(super) fn inherit(&mut self, mut context: Vec<(String, String)>) {
        if self.file.iter().any(|(key, _)| Security::is_key(key)) {
            context.retain(|(key, _)| !Security::is_key(key));
        }
        if self.file.iter().chain(&self.flags).any(|(key, _)| key == REGISTRY_URL) {
            context.retain(|(key, _)| !Outside::is_key(key));
        }
        context.retain(|(key, _)| is_used(key));
        self.file.splice(..0, context);
    }

    /// The file, then the variables, then `-X`; the last value of a key counts.
    pub(super) fn merged(self) -> Vec<(String, String)> {
        let Self { file: mut entries, flags } = self;
        // The variables must not affect a command that reaches a plaintext cluster.
        if entries.iter().chain(&flags).any(|(key, _)| key == "security.protocol") {
            entries.extend(VARIABLES.into_iter().filter_map(|(name, key)| {
                Some((key.to_owned(), std::env::var(name).ok().filter(|value| !value.is_empty())?))
            }));
        }
        entries.extend(flags);
        entries
    }
}

fn last<'a>(entries: &'a [(String, String)], keys: &[&str]) -> Option<&'a str> {
    let entry = entries.iter().rfind(|(key, _)| keys.contains(&key.as_str()));
    entry.map(|(_, value)| value.as_str())
}

pub(super) fn bootstrap_of(entries: &[(String, String)]) -> Option<&str> {
    last(entries, &[BOOTSTRAP, "metadata.broker.list"])
}

/// This process's arguments for a report, without the secrets of `-X`.
pub(super) fn arguments() -> impl Iterator<Item = String> {
    const SECRETS: [&str; 8] = [
        ".password",
        ".secret",
        ".token",
        ".key",
        ".key.pem",
        ".jaas.config",
        ".user.info",
        REGISTRY_URL,
    ];
    std::env::args().map(|word| {
        let pair = word.strip_prefix("-X=").or(word.strip_prefix("-X")).unwrap_or(&word);
        match pair.split_once('=') {
            Some((key, value))
                if (Security::is_key(key.trim()) || Outside::is_key(key.trim()))
                    && SECRETS.iter().any(|end| key.trim().ends_with(end))
                    && !["${env:", "${file:"].iter().any(|start| value.starts_with(start)) =>
            {
                format!("{}(hidden)", &word[..word.len() - value.len()])
            }
            _ => word,
        }
    })
}

fn is_used(key: &str) -> bool {
    Security::is_key(key)
        || Outside::is_key(key)
        || [BOOTSTRAP, "metadata.broker.list", CLIENT_ID, REQUEST_TIMEOUT].contains(&key)
}

/// A file may also serve other clients, so it may have other keys, unless they look misspelled.
fn check_key(key: &str, is_flag: bool) -> Result<(), Failure> {
    if is_used(key) {
        return Ok(());
    }
    let plain = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let mut known = Security::keys().chain([BOOTSTRAP, REGISTRY_URL]);
    match known.find(|known| strsim::osa_distance(&plain, known) <= 2) {
        Some(known) => {
            Err(Failure::Usage(format!("unknown client setting '{key}'; did you mean '{known}'?")))
        }
        None if is_flag => Err(Failure::Usage(format!(
            "-X does not take '{key}', only security settings, {BOOTSTRAP}, {CLIENT_ID}, \
             {REQUEST_TIMEOUT} and a schema registry's settings; see --help for this command's flags"
        ))),
        None => Ok(()),
    }
}

impl ClientSettings {
    pub(super) fn new(entries: Vec<(String, String)>) -> Result<Self, Failure> {
        let (security, others): (Vec<_>, _) =
            entries.into_iter().partition(|(key, _)| Security::is_key(key));
        Ok(Self { security: Security::from_properties(security)?, others })
    }

    pub(super) fn bootstrap(&self) -> Option<&str> {
        bootstrap_of(&self.others)
    }

    pub(super) fn client_id(&self) -> Option<&str> {
        last(&self.others, &[CLIENT_ID])
    }

    pub(super) fn request_timeout_ms(&self) -> Result<Option<u64>, Failure> {
        let parse = |text: &str| {
            super::units::milliseconds(text)
                .ok()
                .filter(|ms| (1..=86_400_000).contains(ms))
                .ok_or_else(|| {
                    Failure::Usage(format!("{REQUEST_TIMEOUT} must be a number from 1 to 86400000"))
                })
        };
        last(&self.others, &[REQUEST_TIMEOUT]).map(parse).transpose()
    }

    /// The settings of an outside schema registry. Its URL is empty if there is none.
    pub(super) fn registry(&self) -> Result<Outside, Failure> {
        let mut outside = Outside::default();
        for (key, value) in &self.others {
            outside.set(key, value)?;
        }
        Ok(outside)
    }

    pub(super) fn warn_of_unused(&self) {
        let keys = self.others.iter().map(|(key, _)| key.as_str());
        let unused: Vec<&str> = keys.filter(|key| !is_used(key)).collect();
        if !unused.is_empty() {
            warn(&format!("ignoring client settings that do not apply: {}", unused.join(", ")));
        }
    }
}

/// Flags of `config java`.
#[derive(Debug, clap::Args)]
pub(super) struct JavaArgs {
    /// Client settings with librdkafka's keys, such as admin.properties
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    config: CommandConfig,
}

/// Prints the settings as a Java client reads them.
pub(super) fn print_java(args: JavaArgs) -> Result<(), Failure> {
    let config =
        CommandConfig { command_config: args.file.or(args.config.command_config), ..args.config };
    if config.command_config.is_none() && config.client_setting.is_empty() {
        return Err(Failure::Usage("name a file: purlin config java admin.properties".to_owned()));
    }
    let mut settings = config.load()?;
    for (key, _) in settings.others.iter_mut().filter(|(key, _)| key == "metadata.broker.list") {
        BOOTSTRAP.clone_into(key);
    }
    let text = settings.security.to_java(&settings.others).map_err(Failure::plain)?;
    Ok(std::io::Write::write_all(&mut std::io::stdout(), text.as_bytes())?)
}
