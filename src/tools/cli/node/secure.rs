//! The security flags of `node init`, `node join` and `node start`.

use purlin_node::secure::Options;
use purlin_security::limits::trust::CA_LIFETIME_S;
use purlin_security::tls::Secret;
use purlin_security::trust::join::ClusterSecret;
use purlin_security::trust::{PeerFiles, Token};
use purlin_terminal::failure::Failure;
use rustls::pki_types::ServerName;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The shortest lifetime of a certificate. A certificate is renewed in the last third of its
/// lifetime, which must be long enough for the periodic renewal check, and for the listeners to
/// reload the certificate.
const CERTIFICATE_LIFETIME_S_MIN: i64 = 12;

/// A flag overrides its variables. An empty variable counts as unset, as templates leave them.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Security")]
pub(super) struct SecureFlags {
    /// TLS on all ports with a built-in CA, a SCRAM user `admin`, and deny by default; the
    /// directory stays secure [env: PURLIN_SECURE]
    #[arg(long)]
    secure: bool,
    /// Join token from `purlin node token` [env: PURLIN_TOKEN]
    #[arg(long, value_parser = hidden, conflicts_with = "token_file")]
    token: Option<Secret>,
    /// File with the join token [env: PURLIN_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with a secret that every node is given, in place of tokens
    /// [env: PURLIN_CLUSTER_SECRET_FILE, or the secret in PURLIN_CLUSTER_SECRET]
    #[arg(long, value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,
    /// File with the first password of `admin` [default: a random one]
    /// [env: PURLIN_ADMIN_PASSWORD_FILE, or the password in PURLIN_ADMIN_PASSWORD]
    #[arg(long, value_name = "FILE")]
    admin_password_file: Option<PathBuf>,
    /// More host names or addresses for the built-in certificate, such as a load balancer's
    /// [env: PURLIN_CERT_NAMES]
    #[arg(long, value_name = "NAME,…")]
    cert_name: Vec<String>,
    /// Lifetime of the built-in certificate [default: 90d] [env: PURLIN_CERT_LIFETIME]
    #[arg(long, value_name = "DURATION")]
    cert_lifetime: Option<String>,
    /// This node's PEM certificate chain, in place of the built-in CA [env: PURLIN_PEER_CERT]
    #[arg(long, value_name = "FILE")]
    peer_cert: Option<PathBuf>,
    /// Its PEM key [default: in the same file] [env: PURLIN_PEER_KEY]
    #[arg(long, value_name = "FILE")]
    peer_key: Option<PathBuf>,
    /// PEM certificates of the CAs that issue node certificates [env: PURLIN_PEER_CA]
    #[arg(long, value_name = "FILE")]
    peer_ca: Option<PathBuf>,
    /// Keep serving plaintext nodes and anonymous clients, while securing a running cluster
    /// [env: PURLIN_ALLOW_PLAINTEXT]
    #[arg(long)]
    allow_plaintext: bool,
}

/// Parses a flag's value as a `Secret`.
fn hidden(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::new(text))
}

fn usage_error(source: &str, problem: impl std::fmt::Display) -> Failure {
    Failure::Usage(format!("{source}: {problem}"))
}

/// Reads an environment variable. An empty one counts as unset.
fn variable(name: &str) -> Result<Option<String>, Failure> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value
        .map(|value| value.into_string().map_err(|_| usage_error(name, "it is not UTF-8")))
        .transpose()
}

/// Whether `flag` was given, or the variable `name` is true.
fn boolean_setting(flag: bool, name: &str) -> Result<bool, Failure> {
    match variable(name)?.map(|value| value.trim().to_ascii_lowercase()).as_deref() {
        Some("true" | "1" | "yes" | "on") => Ok(true),
        None | Some("false" | "0" | "no" | "off") => Ok(flag),
        Some(_) => Err(usage_error(name, "write true or false")),
    }
}

/// The path from a flag or else a variable. It is made absolute, because it is stored for later
/// starts.
fn path(flag: Option<PathBuf>, name: &str) -> Result<Option<PathBuf>, Failure> {
    let configured = flag.or(variable(name)?.map(PathBuf::from));
    Ok(configured.map(std::path::absolute).transpose()?)
}

/// Reads a secret from the flag's file, or else from the variable `NAME_FILE` or `NAME`.
fn secret(flag: Option<PathBuf>, name: &str) -> Result<Option<Secret>, Failure> {
    let file_name = format!("{name}_FILE");
    let inline = variable(name)?.filter(|_| flag.is_none()).map(Secret::new);
    match (path(flag, &file_name)?, inline) {
        (Some(_), Some(_)) => Err(usage_error(name, format!("{file_name} is set too; keep one"))),
        (Some(path), None) => {
            Secret::read(&path).map(Some).map_err(|e| Failure::Usage(e.to_string()))
        }
        (None, inline) => Ok(inline),
    }
}

/// Reads a duration such as `90d`, as seconds.
pub(super) fn seconds(text: &str, allowed: RangeInclusive<i64>) -> Result<i64, String> {
    let span_ms = purlin_records::time::span_ms(text.trim())
        .ok_or("write a number and a unit, such as 30s, 15m, 24h or 7d")?;
    let min = allowed.start();
    let max_days = allowed.end() / 86_400;
    let out_of_range = || format!("it must be from {min}s to {max_days}d");
    Some(span_ms / 1000).filter(|span_s| allowed.contains(span_s)).ok_or_else(out_of_range)
}

/// Checks that the password fits on one line of `admin.properties`, which has no escapes.
fn checked_password(password: Secret) -> Result<Secret, Failure> {
    let text = password.expose();
    if text.is_empty()
        || text != text.trim()
        || text.contains(char::is_control)
        || text.contains("${")
    {
        let problem = "it must be one non-empty line, without surrounding spaces or `${`";
        return Err(usage_error("the admin password", problem));
    }
    Ok(password)
}

/// The extra host names and addresses of the node's certificate, from `--cert-name` or its
/// variable.
fn names(flags: Vec<String>) -> Result<Vec<String>, Failure> {
    let lists =
        if flags.is_empty() { Vec::from_iter(variable("PURLIN_CERT_NAMES")?) } else { flags };
    let names = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    let check = |name: &str| match ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)) {
        Ok(_) => Ok(name.to_owned()),
        Err(_) => {
            Err(usage_error("--cert-name", format!("'{name}' is not a host name or IP address")))
        }
    };
    names.filter(|name| !name.is_empty()).map(check).collect()
}

impl SecureFlags {
    /// Builds the security options from the flags, the environment variables and the secrets'
    /// files. `creates_ca` is the value of `node start --create-ca`.
    pub(super) fn options(self, creates_ca: bool) -> Result<Options, Failure> {
        let token = match self.token {
            Some(token) => Some(token),
            None => secret(self.token_file, "PURLIN_TOKEN")?,
        };
        let token = token.map(|token| Token::parse(token.expose())).transpose();
        let cluster_secret = secret(self.cluster_secret_file, "PURLIN_CLUSTER_SECRET")?;
        let cluster_secret =
            cluster_secret.map(|secret| ClusterSecret::new(secret.expose())).transpose();
        let admin_password_file =
            path(self.admin_password_file.clone(), "PURLIN_ADMIN_PASSWORD_FILE")?;
        let password = secret(self.admin_password_file, "PURLIN_ADMIN_PASSWORD")?;
        let lifetime = self.cert_lifetime.or(variable("PURLIN_CERT_LIFETIME")?);
        let lifetime_s =
            lifetime.map(|lifetime| seconds(&lifetime, CERTIFICATE_LIFETIME_S_MIN..=CA_LIFETIME_S));
        let files = match (
            path(self.peer_cert, "PURLIN_PEER_CERT")?,
            path(self.peer_key, "PURLIN_PEER_KEY")?,
            path(self.peer_ca, "PURLIN_PEER_CA")?,
        ) {
            (None, None, None) => None,
            (Some(certificate), key, Some(ca)) => {
                Some(PeerFiles { key: key.unwrap_or_else(|| certificate.clone()), certificate, ca })
            }
            _ => return Err(Failure::Usage("--peer-cert and --peer-ca go together".to_owned())),
        };
        let options = Options {
            is_secure: boolean_setting(self.secure, "PURLIN_SECURE")?,
            token: token.map_err(|error| Failure::Usage(error.0))?,
            secret: cluster_secret.map_err(|error| Failure::Usage(error.0))?,
            admin_password: password.map(checked_password).transpose()?,
            admin_password_file,
            names: names(self.cert_name)?,
            lifetime_s: lifetime_s
                .transpose()
                .map_err(|why| usage_error("--cert-lifetime", why))?,
            files,
            allows_plaintext: boolean_setting(self.allow_plaintext, "PURLIN_ALLOW_PLAINTEXT")?,
            creates_ca,
            resets_admin: false,
        };
        let is_built_in = creates_ca || options.token.is_some() || options.secret.is_some();
        if is_built_in && options.files.is_some() {
            let problem = "tokens, a cluster secret and --create-ca are for the built-in CA only";
            return Err(usage_error("--peer-cert", problem));
        }
        Ok(options)
    }
}
