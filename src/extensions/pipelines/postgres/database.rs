//! The address of a pipeline's PostgreSQL database, connections to it, and the classification of
//! its errors as temporary (outages) or fatal.

use super::tls::Mode;
use super::transport::{Endpoint, EstablishedTls, Transport};
use crate::error::Error;
use crate::limits::postgres as limits;
use crate::settings::Settings;
use percent_encoding::percent_decode_str;
use purlin_base::env;
use std::fmt;
use std::ops::Deref;
use tokio::task::AbortHandle;
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config};

/// The oldest supported server, as in `server_version_num`.
const SERVER_VERSION_MIN: i32 = 140_000;

/// The SQL that pins a session's value formats and timeouts, so that the defaults of the server and
/// the role do not matter.
pub(super) const SESSION_SETTINGS: &str = "SET DateStyle = 'ISO, YMD'; \
    SET IntervalStyle = iso_8601; SET TimeZone = 'UTC'; SET extra_float_digits = 3; \
    SET bytea_output = hex; SET lc_monetary = 'C'; SET statement_timeout = 0; \
    SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0";

const URL_EXAMPLE: &str = "postgres://user@host:5432/database";

/// Where a database is, and how to log in. Displayed without credentials.
#[derive(Clone)]
pub(super) struct Database {
    config: Config,
    endpoint: Endpoint,
    user: String,
    /// The database's name.
    name: String,
}

impl Database {
    /// Reads the pipeline's settings `url` and `password`.
    pub(super) fn parse(settings: &mut Settings) -> Result<Self, Error> {
        let url = settings.secret("url")?;
        let password = settings.secret("password")?;
        let url =
            url.ok_or_else(|| settings.missing("url", &format!("url = \"{URL_EXAMPLE}\"")))?;
        let mut database =
            Self::from_url(url.expose()).map_err(|why| settings.invalid("url", &why))?;
        if let Some(password) = password {
            database.config.password(password.expose());
        } else if database.config.get_password().is_none()
            && let Ok(password) = std::env::var("PGPASSWORD")
        {
            database.config.password(password);
        }
        Ok(database)
    }

    /// Parses a connection URL. An error never quotes the URL, which may hold a password.
    fn from_url(url: &str) -> Result<Self, String> {
        let form = || format!("must look like {URL_EXAMPLE}, with special characters %-encoded");
        let (credentials, rest) = url.split_once('@').ok_or_else(form)?;
        let is_url = ["postgres://", "postgresql://"].iter().any(|start| url.starts_with(start));
        if !is_url || rest.contains('@') {
            return Err(form());
        }
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        // The TLS parameters are taken out and parsed here, because tokio-postgres knows neither
        // the verifying modes nor `sslrootcert`.
        let mut mode = None;
        let mut root_file = None;
        let mut others = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=') {
                Some(("sslmode", name)) => {
                    mode = Some(Mode::named(name).ok_or(
                        "must have an sslmode of disable, prefer, require, verify-ca or verify-full",
                    )?);
                }
                Some(("sslrootcert", path)) => {
                    root_file = Some(percent_decode(path).ok_or_else(form)?);
                }
                Some(("sslcert" | "sslkey", _)) => {
                    return Err("must not name a client certificate; use a password".to_owned());
                }
                _ => others.push(parameter),
            }
        }
        let mode = match (mode, root_file.as_deref()) {
            (None, None) => Mode::Prefer,
            (None, Some(_)) | (_, Some("system")) => Mode::VerifyFull,
            (Some(Mode::Prefer | Mode::Require), Some(_)) => Mode::VerifyCa,
            (Some(Mode::VerifyCa), None) => {
                return Err("must name an sslrootcert for sslmode=verify-ca".to_owned());
            }
            (Some(mode), _) => mode,
        };
        let mut config: Config = format!("{credentials}@{address}?{}", others.join("&"))
            .parse()
            .map_err(|_| format!("{}, and only known parameters", form()))?;
        let [Host::Tcp(host)] = config.get_hosts() else {
            return Err("must name exactly one TCP host".to_owned());
        };
        let host = host.clone();
        let user = config.get_user().filter(|user| !user.is_empty()).ok_or_else(form)?.to_owned();
        if config.get_application_name().is_none() {
            config.application_name("purlin");
        }
        let port = config.get_ports().first().copied().unwrap_or(5432);
        let root_file = root_file.filter(|path| path != "system");
        let name = config.get_dbname().unwrap_or(&user).to_owned();
        Ok(Self { endpoint: Endpoint { host, port, mode, root_file }, name, user, config })
    }

    /// The database's name.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Opens a SQL connection.
    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        let action = format!("connect to {self} as {}", self.user);
        let log_in = async {
            let (transport, config) =
                Transport::open(&self.endpoint, &self.config, &action).await?;
            config.connect_raw(transport, EstablishedTls).await.or_cannot(&action)
        };
        let (client, driver) = with_connect_timeout(&action, log_in).await?;
        // The driver's result is ignored, because calls on the client fail if the driver has
        // failed.
        let driver = Task::spawn("postgres connection", async move { drop(driver.await) });
        let version = client.query_one("SELECT current_setting('server_version_num')::int", &[]);
        if version.await.or_cannot(&action)?.get::<_, i32>(0) < SERVER_VERSION_MIN {
            return Err(Error::Fatal(format!("{self} is too old; use PostgreSQL 14 or later")));
        }
        let settings = format!(
            "{SESSION_SETTINGS}; SET lock_timeout = {}; SET jit = off; \
             SET default_transaction_isolation = 'read committed'",
            limits::LOCK_TIMEOUT.as_millis()
        );
        client.batch_execute(&settings).await.or_cannot(&action)?;
        Ok(Connection { client, _driver: driver })
    }

    /// Logs in for logical replication, exactly as for SQL. An error starts with "cannot `action`".
    pub(super) async fn connect_for_replication(&self, action: &str) -> Result<Transport, Error> {
        let log_in = async {
            let (mut transport, config) =
                Transport::open(&self.endpoint, &self.config, action).await?;
            transport.request_replication();
            // tokio-postgres only logs in, and the caller then uses the transport directly. No
            // input is lost with the library's read buffer, because the server now waits for a
            // command.
            drop(config.connect_raw(&mut transport, EstablishedTls).await.or_cannot(action)?);
            Ok(transport)
        };
        with_connect_timeout(action, log_in).await
    }

    /// Returns a line for `purlin connect check`, with the server's version and the connection's
    /// TLS protection.
    pub(super) async fn describe(&self, client: &Client) -> Result<String, Error> {
        let query = "SELECT current_setting('server_version'), \
                     coalesce((SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()), false)";
        let row = client.query_one(query, &[]).await.or_cannot("read the server's version")?;
        let protection = match (row.get(1), self.endpoint.mode >= Mode::VerifyCa) {
            (false, _) => "not encrypted",
            (true, false) => "TLS, server not verified",
            (true, true) => "TLS, server verified",
        };
        Ok(format!("connected to {self}: PostgreSQL {}, {protection}", row.get::<_, &str>(0)))
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}/{}", self.endpoint.host, self.endpoint.port, self.name)
    }
}

async fn with_connect_timeout<T>(
    action: &str,
    step: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let timed_out = |_| Error::Outage(format!("cannot {action}: timed out"));
    tokio::time::timeout(limits::CONNECT_TIMEOUT, step).await.map_err(timed_out)?
}

/// Decodes `%` escapes. Unlike `percent_decode_str`, this rejects a `%` that begins no escape.
fn percent_decode(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    (decoded.len() + 2 * text.matches('%').count() == text.len()).then(|| decoded.into_owned())
}

/// A SQL connection. Dropping it closes the socket, even during a query.
pub(super) struct Connection {
    client: Client,
    /// The task that does the client's socket I/O.
    _driver: Task,
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// A background task that ends with its owner.
pub(super) struct Task(AbortHandle);

impl Task {
    /// Starts `work`.
    pub(super) fn spawn(
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        Self(env::spawn::spawn(name, work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Turns the errors of the PostgreSQL client into outages or fatal errors.
pub(super) trait OrCannot<T> {
    /// The message starts with "cannot `action`".
    fn or_cannot(self, action: &str) -> Result<T, Error>;
}

impl<T> OrCannot<T> for Result<T, tokio_postgres::Error> {
    fn or_cannot(self, action: &str) -> Result<T, Error> {
        self.map_err(|error| {
            if let Some(error) = error.as_db_error() {
                let code = error.code().code();
                let message = error.message();
                // The message of an error about data, or from a trigger, is only logged. It may
                // quote a row, and the returned error is stored in the cluster, where others can
                // read it.
                let is_about_data = matches!(code.get(..2), Some("22" | "23" | "P0"));
                if is_about_data || error.where_().is_some() {
                    purlin_base::warn!("the database said: {message:?}");
                    let summary = format!("SQLSTATE {code}; the instance's output has the message");
                    return server_error(action, code, &summary, None);
                }
                return server_error(action, code, message, error.hint());
            }
            let Some(cause) = std::error::Error::source(&error) else {
                return Error::Outage(format!("cannot {action}: {error}"));
            };
            let is_network = cause.downcast_ref::<std::io::Error>().is_some_and(|error| {
                !error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
            });
            outage_or_fatal(is_network, format!("cannot {action}: {error}: {cause}"))
        })
    }
}

/// The error for a server's refusal with this SQLSTATE.
pub(super) fn server_error(action: &str, code: &str, message: &str, hint: Option<&str>) -> Error {
    let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
    outage_or_fatal(is_transient_sqlstate(code), format!("cannot {action}: {message}{hint}"))
}

fn outage_or_fatal(is_transient: bool, text: String) -> Error {
    if is_transient { Error::Outage(text) } else { Error::Fatal(text) }
}

/// Whether an error with this SQLSTATE is temporary, so that a retry may succeed.
fn is_transient_sqlstate(code: &str) -> bool {
    // Connection, rollback, resources, operator intervention and system error.
    matches!(code.get(..2), Some("08" | "40" | "53" | "57" | "58"))
        // Read-only after a failover, idle in a transaction, object in use, lock timeout.
        || matches!(code, "25006" | "25P03" | "55006" | "55P03")
        // A column or table has changed: the next attempt reads the catalog again.
        || matches!(code, "42703" | "42804" | "42P01")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_certificate_turns_verification_on() {
        let mode = |query: &str| {
            Database::from_url(&format!("postgres://u@h/d{query}")).map(|d| d.endpoint.mode)
        };
        assert_eq!(mode(""), Ok(Mode::Prefer));
        assert_eq!(mode("?sslmode=require"), Ok(Mode::Require));
        assert_eq!(mode("?sslrootcert=ca.pem"), Ok(Mode::VerifyFull));
        assert_eq!(mode("?sslmode=require&sslrootcert=ca.pem"), Ok(Mode::VerifyCa));
        assert_eq!(mode("?sslmode=require&sslrootcert=system"), Ok(Mode::VerifyFull));
        assert!(mode("?sslmode=verify-ca").is_err());
        assert!(mode("?sslmode=verify_full").is_err());
    }

    #[test]
    fn neither_errors_nor_the_address_show_the_password() {
        for url in [
            "postgres://u:hunter2@hunter2@h/d",
            "postgres://u:hunter2@h:port/d",
            "postgres://u@h/d?hunter2=1",
            "postgres://u:hunter2@a,b/d",
            "mysql://u:hunter2@h/d",
            "host=h password=hunter2",
        ] {
            let error = Database::from_url(url).err().expect("the URL is invalid");
            assert!(!error.contains("hunter2"), "{error}");
        }
        let database = Database::from_url("postgres://u:hunter2?@h/d").expect("the URL is valid");
        assert_eq!(database.to_string(), "h:5432/d");
    }
}
