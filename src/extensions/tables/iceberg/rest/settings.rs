//! The settings of the `iceberg` sink that name a table in a REST catalog, and say how to log in.

use crate::store::parse_url;
use purlin_pipelines::http_client::Headers;
use purlin_pipelines::{Error, LiveSecret, Settings};
use std::path::PathBuf;
use url::Url;

/// The header with which a request asks the catalog for credentials to the table's files.
pub(super) const DELEGATION_HEADER: &str = "x-iceberg-access-delegation";

/// The headers that the setting `headers` must not contain.
const RESERVED_HEADERS: [&str; 4] = ["content-length", "content-type", "host", "transfer-encoding"];

/// The parsed settings of a table in an Iceberg REST catalog.
pub(in crate::iceberg) struct RestSettings {
    /// The catalog's URL, without `/v1` or a final slash.
    pub(in crate::iceberg) url: String,
    /// The levels of the table's namespace, outermost first.
    pub(in crate::iceberg) namespace: Vec<String>,
    pub(in crate::iceberg) table: String,
    /// The warehouse to ask the catalog for, if it serves several.
    pub(in crate::iceberg) warehouse: Option<String>,
    /// The path segment that follows `/v1` in the catalog's URLs.
    pub(super) prefix: Option<String>,
    pub(super) ca_file: Option<PathBuf>,
    pub(in crate::iceberg) login: Login,
    /// The URL of the directory for the table's files, if the sink has to create the table.
    pub(in crate::iceberg) location: Option<String>,
    pub(super) headers: Headers,
    /// The setting `vended_credentials`: whether to ask the catalog for credentials to the files.
    /// With `None`, the sink asks unless the catalog turns out to refuse that.
    pub(super) requests_credentials: Option<bool>,
}

/// How the sink authenticates to the catalog.
pub(in crate::iceberg) enum Login {
    None,
    /// A bearer token.
    Token(LiveSecret),
    /// The client credentials grant of OAuth 2.
    Client {
        credential: LiveSecret,
        token_url: String,
        scope: String,
    },
    /// Requests are signed with AWS Signature Version 4.
    Sigv4 {
        service: String,
        region: Option<String>,
    },
}

pub(super) fn http_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("must be a URL that begins with https:// or http://")?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not hold a login; use `token` or `credential`");
    }
    Ok(url)
}

fn catalog_url(text: &str) -> Result<Url, &'static str> {
    let url = Some(http_url(text)?).filter(|url| url.query().is_none() && url.fragment().is_none());
    url.ok_or("must have no `?` or `#`; a warehouse goes into `warehouse`")
}

/// Parses the setting `location`. An Azure URL is kept as it is, because the catalog needs the name
/// of the storage account in it. `parse_url` would shorten it to `az://CONTAINER/PREFIX`.
fn table_location(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_end_matches('/');
    let is_azure = ["abfs://", "abfss://", "wasb://", "wasbs://"]
        .iter()
        .any(|scheme| text.starts_with(scheme));
    if is_azure && !text.contains(|letter: char| letter.is_control() || "?#".contains(letter)) {
        return Ok(text.to_owned());
    }
    parse_url(text).map_err(
        |_| "must be the URL of the table's own directory, such as \"s3://lake/shop/orders\"",
    )
}

/// Fails if `headers` contains a header whose value comes from another setting.
fn check_headers(settings: &Settings<'_>, headers: &Headers, login: &Login) -> Result<(), Error> {
    let headers = headers.current();
    if headers.contains_key(DELEGATION_HEADER) {
        return Err(settings.invalid(
            "headers",
            format!("must leave {DELEGATION_HEADER} to `vended_credentials`"),
        ));
    }
    if headers.contains_key("authorization") && !matches!(login, Login::None) {
        return Err(settings
            .invalid("headers", "must leave authorization to `token`, `credential` or `sigv4`"));
    }
    Ok(())
}

/// Splits the setting `table` into the levels of the namespace and the table's name.
fn identifier(text: &str) -> Result<(Vec<String>, String), &'static str> {
    let is_name = |part: &str| {
        !part.is_empty()
            && part.trim() == part
            && !part.contains(|character: char| character.is_control() || "\"`".contains(character))
    };
    let parts = text.rsplit_once('.').filter(|_| text.split('.').all(is_name));
    let (namespace, table) = parts.ok_or("must be NAMESPACE.TABLE, such as \"shop.orders\"")?;
    Ok((namespace.split('.').map(str::to_owned).collect(), table.to_owned()))
}

/// The service and region in a host such as `glue.eu-west-1.amazonaws.com`.
fn aws_scope(host: &str) -> Option<(&str, &str)> {
    let mut labels = host.split_once(".amazonaws.com")?.0.trim_end_matches(".vpce").rsplit('.');
    let region = labels.next()?;
    Some((labels.next()?.trim_end_matches("-fips"), region))
}

/// Reads the setting `sigv4`, which is a boolean or the name of an AWS service. Returns `None` if
/// signing is off, and an empty name for `true`, which means that the catalog's host name decides.
fn signing_name(settings: &mut Settings<'_>) -> Result<Option<String>, Error> {
    if let Ok(is_on) = settings.boolean("sigv4") {
        return Ok((is_on == Some(true)).then(String::new));
    }
    let is_name = |name: &String| {
        !matches!(&**name, "true" | "false")
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    let name = settings.string("sigv4").ok().flatten().filter(is_name).map(Some);
    name.ok_or_else(|| {
        settings.invalid("sigv4", "must be true, or a service's name such as \"glue\"")
    })
}

impl RestSettings {
    /// Reads the catalog's settings. Returns `None` if `catalog` is not set.
    pub(in crate::iceberg) fn parse(settings: &mut Settings<'_>) -> Result<Option<Self>, Error> {
        let used = settings.used();
        let catalog = settings.parsed("catalog", catalog_url)?;
        let table = settings.parsed("table", identifier)?;
        let warehouse = settings.string("warehouse")?;
        let prefix = settings.string("prefix")?;
        let token = settings.live_secret("token")?;
        let credential = settings.live_secret("credential")?;
        let token_url = settings.parsed("token_url", http_url)?;
        let scope = settings.string("scope")?;
        let sigv4 = signing_name(settings)?;
        let ca_file = settings.path("ca_file")?;
        let location = settings.parsed("location", table_location)?;
        let headers = Headers::parse(settings, &RESERVED_HEADERS)?;
        let requests_credentials = settings.boolean("vended_credentials")?;
        let Some(catalog) = catalog else {
            let example = "catalog = \"https://catalog.example.com\", because it has keys that only a catalog takes";
            return if settings.used() == used {
                Ok(None)
            } else {
                Err(settings.missing("catalog", example))
            };
        };
        let (namespace, table) =
            table.ok_or_else(|| settings.missing("table", "table = \"shop.orders\""))?;
        if credential.is_none() && (token_url.is_some() || scope.is_some()) {
            return Err(settings.missing("credential", "credential = \"CLIENT_ID:SECRET\""));
        }
        let url = catalog.as_str().trim_end_matches('/').trim_end_matches("/v1").to_owned();
        let login = match (token, credential, sigv4) {
            (None, None, None) => Login::None,
            (Some(token), None, None) => {
                let first = token.current();
                let word = first.expose().trim();
                if word.is_empty() || !word.bytes().all(|byte| byte.is_ascii_graphic()) {
                    return Err(settings.invalid("token", "must be one word, without `Bearer`"));
                }
                Login::Token(token)
            }
            (None, Some(credential), None) => Login::Client {
                credential,
                token_url: token_url.map_or_else(|| format!("{url}/v1/oauth/tokens"), String::from),
                scope: scope.unwrap_or_else(|| "catalog".to_owned()),
            },
            (None, None, Some(name)) => {
                let (service, region) = catalog.host_str().and_then(aws_scope).unzip();
                let service = if name.is_empty() {
                    service.unwrap_or("execute-api").to_owned()
                } else {
                    name
                };
                Login::Sigv4 { service, region: region.map(str::to_owned) }
            }
            _ => {
                return Err(settings
                    .invalid("catalog", "takes only one of `token`, `credential` and `sigv4`"));
            }
        };
        check_headers(settings, &headers, &login)?;
        Ok(Some(Self {
            url,
            namespace,
            table,
            warehouse,
            prefix,
            ca_file,
            login,
            location,
            headers,
            requests_credentials,
        }))
    }

    /// Whether the table is in Amazon S3 Tables, reached directly or through Glue.
    pub(in crate::iceberg) fn is_s3_tables(&self) -> bool {
        let warehouse = self.warehouse.as_deref().unwrap_or_default();
        (warehouse.starts_with("arn:") && warehouse.contains(":s3tables:"))
            || warehouse.contains("s3tablescatalog/")
    }

    /// The table's qualified name, such as `shop.orders`.
    pub(in crate::iceberg) fn name(&self) -> String {
        format!("{}.{}", self.namespace.join("."), self.table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_gives_the_scope_of_a_signature() {
        assert_eq!(aws_scope("glue.eu-west-1.amazonaws.com"), Some(("glue", "eu-west-1")));
        assert_eq!(
            aws_scope("a.execute-api.cn-north-1.amazonaws.com.cn"),
            Some(("execute-api", "cn-north-1"))
        );
        assert_eq!(aws_scope("catalog.example.com"), None);
    }

    #[test]
    fn keys_that_do_not_fit_together_are_refused() {
        let parse = |text: &str| RestSettings::parse(&mut Settings::parse("file", text)?);
        let base = "catalog = 'http://127.0.0.1/api/v1/'\ntable = 'a.b.c'\n";
        let parsed = parse(base).ok().flatten().expect("valid");
        assert_eq!((&*parsed.url, parsed.namespace.len()), ("http://127.0.0.1/api", 2));
        for (text, cause) in [
            ("token = 'hunter2'".to_owned(), "needs `catalog`"),
            (base.replace("a.b.c", "c"), "NAMESPACE.TABLE"),
            (base.replace("//", "//me:hunter2@"), "must not hold a login"),
            (format!("{base}scope = 'all'"), "needs `credential`"),
            (format!("{base}location = 'lake/orders'"), "the table's own directory"),
            (format!("{base}headers = {{ Host = 'hunter2' }}"), "must leave host"),
            (
                format!("{base}headers = {{ X-Iceberg-Access-Delegation = 'x' }}"),
                "`vended_credentials`",
            ),
            (
                format!("{base}token = 'a'\nheaders = {{ Authorization = 'hunter2' }}"),
                "leave authorization",
            ),
            (format!("{base}sigv4 = 'true'"), "must be true, or"),
            (format!("{base}token = 'Bearer hunter2'"), "one word"),
            (format!("{base}token = 'hunter2'\nsigv4 = true"), "only one of"),
        ] {
            let error = parse(&text).err().expect(cause).to_string();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
    }
}
