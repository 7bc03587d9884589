//! `--command-config` and `-X`: the client settings of a command.
//!
//! A *login variable* is an environment variable that gives the SASL user name or password. A
//! `Sourced` value also names the environment variable that it came from, if any.

use super::failure::{Failure, warn};
use super::sourced::{Sourced, WithSource};
use clap::builder::PathBufValueParser;
use purlin_client_core::Security;
use purlin_records::schema_client::ExternalSettings;
use purlin_settings::config::read_client_file;
use std::path::PathBuf;

pub(super) const BOOTSTRAP: &str = "bootstrap.servers";
const REGISTRY_URL: &str = "schema.registry.url";
const CLIENT_ID: &str = "client.id";
const REQUEST_TIMEOUT: &str = "request.timeout.ms";

/// The environment variables that override the file, each with the setting that it replaces.
const LOGIN_VARIABLES: [(&str, &str); 2] =
    [("PURLIN_SASL_USERNAME", "sasl.username"), ("PURLIN_SASL_PASSWORD", "sasl.password")];

/// Where client settings come from.
#[derive(Clone, Default, clap::Args)]
pub struct CommandConfig {
    /// Client settings for TLS and SASL, with librdkafka's or Java's keys
    #[arg(long, env = "PURLIN_COMMAND_CONFIG", value_name = "FILE", value_hint = clap::ValueHint::AnyPath,
          value_parser = WithSource(PathBufValueParser::new()), help_heading = "Connection")]
    command_config: Option<Sourced<PathBuf>>,
    /// One client setting, such as sasl.username=alice; may be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE", help_heading = "Connection")]
    pub client_setting: Vec<String>,
}

/// Omits the `-X` settings, because they may hold a password.
impl std::fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommandConfig").field("file", &self.command_config).finish_non_exhaustive()
    }
}

/// The merged settings.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    pub security: Security,
    /// The settings that are not about security, in the order given.
    pub others: Vec<(String, String)>,
}

/// The settings of a file and of `-X`, not yet merged.
pub struct UnmergedSettings {
    /// The settings of the `--command-config` file.
    file: Vec<(String, String)>,
    /// The settings given with `-X`.
    flags: Vec<(String, String)>,
    /// The environment variable that named the file, unless `--command-config` did.
    variable: Option<String>,
}

impl CommandConfig {
    /// The settings file, if it was named on the command line and not by a variable.
    pub(super) fn file_named_by_flag(&self) -> Option<String> {
        Some(self.command_config.as_ref()?.typed()?.display().to_string())
    }

    /// Reads the settings, and merges those of the file, the login variables and `-X`.
    pub fn load(&self) -> Result<ClientSettings, Failure> {
        ClientSettings::new(self.read()?.merged())
    }

    /// Reads the file and the `-X` settings, and checks their keys.
    pub fn read(&self) -> Result<UnmergedSettings, Failure> {
        let mut file = Vec::new();
        let mut flags = Vec::new();
        if let Some(Sourced { value: path, .. }) = &self.command_config {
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
        Ok(UnmergedSettings {
            file,
            flags,
            variable: self.command_config.as_ref().and_then(|config| config.variable.clone()),
        })
    }
}

impl UnmergedSettings {
    /// The bootstrap addresses from `-X`, or else from the file.
    pub(super) fn bootstrap(&self) -> Option<Sourced<String>> {
        let sourced = |entries, variable| {
            Some(Sourced { value: bootstrap_of(entries)?.to_owned(), variable })
        };
        sourced(&self.flags, None).or_else(|| sourced(&self.file, self.variable.clone()))
    }

    /// The environment variable that named the file, and the file's settings. `None` if no variable
    /// named it.
    pub(super) fn file_from_variable(&self) -> Option<(&str, &[(String, String)])> {
        Some((self.variable.as_deref()?, &self.file))
    }

    /// The names of the login variables that take effect. Each comes with a boolean, which is true
    /// if the variable overrides or contradicts a login from the file or from `-X`.
    pub(super) fn login_variables(&self) -> Vec<(&'static str, bool)> {
        let active = self
            .login_from_environment()
            .filter(|(_, key, _)| last_value(&self.flags, &[key]).is_none());
        let has_jaas = last_value(&self.file, &["sasl.jaas.config"]).is_some();
        let is_other_user = self.login_from_environment().any(|(_, key, value)| {
            key == "sasl.username"
                && last_value(&self.flags, &[key]).is_some_and(|configured| configured != value)
        });
        active
            .map(|(name, key, value)| {
                (
                    name,
                    has_jaas
                        || is_other_user
                        || last_value(&self.file, &[key])
                            .is_some_and(|configured| configured != value),
                )
            })
            .collect()
    }

    /// The name, setting key and value of each login variable that is set. They are ignored unless
    /// `security.protocol` is given, so that they do not affect a command for a plaintext cluster.
    fn login_from_environment(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static str, String)> + use<> {
        let is_secure =
            self.file.iter().chain(&self.flags).any(|(key, _)| key == "security.protocol");
        LOGIN_VARIABLES.into_iter().filter_map(move |(name, key)| {
            Some((
                name,
                key,
                std::env::var(name).ok().filter(|value| is_secure && !value.is_empty())?,
            ))
        })
    }

    /// Adds the settings of a context (a saved connection profile) with the lowest precedence. If
    /// the file has security settings, they replace all of the context's, so that one user's
    /// password is never sent with another's certificate.
    pub(super) fn inherit(&mut self, mut context: Vec<(String, String)>) {
        if self.file.iter().any(|(key, _)| Security::is_key(key)) {
            context.retain(|(key, _)| !Security::is_key(key));
        }
        if self.file.iter().chain(&self.flags).any(|(key, _)| key == REGISTRY_URL) {
            context.retain(|(key, _)| !ExternalSettings::is_key(key));
        }
        context.retain(|(key, _)| is_used(key));
        self.file.splice(..0, context);
    }

    /// Lists the settings of the file, the variables and `-X`, in that order. The last value of a
    /// key wins.
    pub(super) fn merged(self) -> Vec<(String, String)> {
        let login = self.login_from_environment().map(|(_, key, value)| (key.to_owned(), value));
        self.file.into_iter().chain(login).chain(self.flags).collect()
    }
}

fn last_value<'a>(entries: &'a [(String, String)], keys: &[&str]) -> Option<&'a str> {
    let entry = entries.iter().rfind(|(key, _)| keys.contains(&key.as_str()));
    entry.map(|(_, value)| value.as_str())
}

pub(super) fn bootstrap_of(entries: &[(String, String)]) -> Option<&str> {
    last_value(entries, &[BOOTSTRAP, "metadata.broker.list"])
}

/// The URLs of the schema registry, if these settings name one.
pub(super) fn registry_of(entries: &[(String, String)]) -> Option<&str> {
    last_value(entries, &[REGISTRY_URL])
        .map(|urls| urls.trim_end_matches('/'))
        .filter(|urls| !urls.is_empty())
}

/// This process's arguments for a report, without the secrets of `-X`.
pub fn arguments() -> impl Iterator<Item = String> {
    const SECRET_KEY_SUFFIXES: [&str; 8] = [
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
                if (Security::is_key(key.trim()) || ExternalSettings::is_key(key.trim()))
                    && SECRET_KEY_SUFFIXES.iter().any(|end| key.trim().ends_with(end))
                    && !["${env:", "${file:"].iter().any(|start| value.starts_with(start)) =>
            {
                format!("{}(hidden)", &word[..word.len() - value.len()])
            }
            _ => word,
        }
    })
}

/// Whether the commands read the client setting with this key.
fn is_used(key: &str) -> bool {
    Security::is_key(key)
        || ExternalSettings::is_key(key)
        || [BOOTSTRAP, "metadata.broker.list", CLIENT_ID, REQUEST_TIMEOUT].contains(&key)
}

/// Refuses an unknown key if it came from `-X` (`is_flag`), or looks like a misspelling of a known
/// one. Other unknown keys are allowed in a file, because it may also serve other clients.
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
    pub fn new(entries: Vec<(String, String)>) -> Result<Self, Failure> {
        let (security, others): (Vec<_>, _) =
            entries.into_iter().partition(|(key, _)| Security::is_key(key));
        Ok(Self { security: Security::from_properties(security)?, others })
    }

    pub fn bootstrap(&self) -> Option<&str> {
        bootstrap_of(&self.others)
    }

    pub fn client_id(&self) -> Option<&str> {
        last_value(&self.others, &[CLIENT_ID])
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
        last_value(&self.others, &[REQUEST_TIMEOUT]).map(parse).transpose()
    }

    /// The settings of a schema registry other than the cluster's own. The URL is empty if none is
    /// configured.
    pub fn registry(&self) -> Result<ExternalSettings, Failure> {
        let mut outside = ExternalSettings::default();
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
pub struct JavaArgs {
    /// Client settings with librdkafka's keys, such as admin.properties
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    config: CommandConfig,
}

/// Prints the settings as a Java client reads them.
pub fn print_java(args: JavaArgs) -> Result<(), Failure> {
    let config = CommandConfig {
        command_config: args
            .file
            .map(|value| Sourced { value, variable: None })
            .or(args.config.command_config),
        ..args.config
    };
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
