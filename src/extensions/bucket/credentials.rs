//! A store's credentials, region and endpoint, from its provider's environment variables.
//!
//! Without credentials, `object_store` asks the cloud's metadata service. This module therefore
//! checks that credentials are set, unless the operator allows that service.

use super::location::{BucketUrl, Provider};
use super::redact::redacted;
use crate::limits::{BACKOFF_MS_MAX, REQUEST_MS};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::multipart::MultipartStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use purlin_base::encoding;
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// How long a connection may take to open.
const CONNECT_TIMEOUT_MS: u64 = 5_000;
/// Largest file that holds a key.
const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;

/// The variable names of Azure's own tools, each with its equivalent in `object_store`.
const ALIASES: [(&str, &str); 2] = [
    ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
    ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
];

/// Secrets shorter than this are not redacted from errors, where they would match ordinary words.
const REDACTED_SECRET_BYTES_MIN: usize = 8;

/// The operator's choices, besides the variables.
#[derive(Debug, Clone, Copy)]
pub struct ConnectOptions {
    /// Whether the metadata service of this machine or container may be asked if no keys are set.
    pub instance_credentials: bool,
    /// How long a failing request is retried.
    pub retry_timeout: Duration,
}

/// A store whose multipart uploads have ids, so that another client can continue them.
pub(super) trait CloudStore: ObjectStore + MultipartStore {}

impl<T: ObjectStore + MultipartStore> CloudStore for T {}

/// The environment's AWS credentials and region, to sign requests to other services than S3.
pub fn aws_credentials(
    instance_credentials: bool,
) -> Result<(AwsCredentialProvider, Option<String>), String> {
    let settings = Settings::from_environment(Provider::S3)?;
    settings.check(instance_credentials)?;
    let builder = settings.s3_builder(ClientOptions::new())?.with_bucket_name("unused");
    let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let store =
        builder.build().map_err(|error| redacted(error.to_string(), &settings.secrets()))?;
    Ok((Arc::clone(store.credentials()), region))
}

/// One provider's variables, by name.
#[derive(Clone, PartialEq)]
pub(super) struct Settings {
    provider: Provider,
    values: BTreeMap<String, String>,
    /// The path of each variable that was read from a regular file, so that it can be read again.
    files: BTreeMap<String, String>,
}

/// Parses a variable's name as a config key of `object_store`.
fn parse_config_key<K: FromStr>(name: &str) -> Option<K> {
    name.to_ascii_lowercase().parse().ok()
}

fn read_secret(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    // It may be a pipe, which has no length.
    std::fs::File::open(path)?.take(SECRET_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > SECRET_FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    match encoding::decode(&bytes).map_err(io::Error::other)?.trim() {
        "" => Err(io::Error::other("the file is empty")),
        text => Ok(text.to_owned()),
    }
}

/// Whether the value can be part of an HTTP header, because `object_store` panics otherwise.
/// Google's service account key is exempt, because it is a JSON document that may span lines, and
/// is not sent in a header.
fn is_header_safe(key: &str, value: &str) -> bool {
    key.ends_with("SERVICE_ACCOUNT_KEY") || !value.contains(char::is_control)
}

impl Settings {
    pub(super) fn from_environment(provider: Provider) -> Result<Self, String> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::read(provider, variables)
    }

    /// Adds the variables that an Iceberg catalog has handed out. Its credentials replace the
    /// operator's. The operator's endpoint stays, because the catalog may know the store by another
    /// address.
    pub(super) fn with_catalog_variables(
        mut self,
        vended: &[(String, String)],
    ) -> Result<Self, String> {
        let mut vended = Self::read(self.provider, vended.iter().cloned())?;
        if vended.check(false).is_ok() {
            let words =
                ["KEY", "SECRET", "TOKEN", "CREDENTIAL", "ROLE", "CLIENT", "SERVICE_ACCOUNT"];
            let is_retained =
                |name: &str| name.contains("SSE") || !words.iter().any(|word| name.contains(word));
            self.values.retain(|name, _| is_retained(name));
            self.files.retain(|name, _| is_retained(name));
        }
        if self.values.keys().any(|name| name.contains("ENDPOINT")) {
            vended.values.retain(|name, _| !name.contains("ENDPOINT"));
        }
        self.values.extend(vended.values);
        Ok(self)
    }

    /// Collects the provider's settings from `variables`. `NAME_FILE` names a file with the value
    /// of `NAME`. An empty variable counts as unset.
    pub(super) fn read(
        provider: Provider,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let canonical_key = |name: &str| {
            let name =
                ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |alias| alias.1);
            let (prefix, is_key) = match provider {
                Provider::S3 => ("AWS_", parse_config_key::<AmazonS3ConfigKey>(name).is_some()),
                Provider::Google => {
                    ("GOOGLE_", parse_config_key::<GoogleConfigKey>(name).is_some())
                }
                Provider::Azure => ("AZURE_", parse_config_key::<AzureConfigKey>(name).is_some()),
            };
            (is_key && name.starts_with(prefix)).then(|| name.to_owned())
        };
        let mut values = BTreeMap::new();
        let mut files = BTreeMap::new();
        for (name, value) in variables.filter(|(_, value)| !value.trim().is_empty()) {
            let (key, value) = if let Some(key) = canonical_key(&name) {
                (key, value.trim().to_owned())
            } else if let Some(key) = name.strip_suffix("_FILE").and_then(canonical_key) {
                if std::path::Path::new(&value).is_file() {
                    files.insert(key.clone(), value.clone());
                }
                (key, read_secret(&value).map_err(|error| format!("{name}: {value}: {error}"))?)
            } else {
                continue;
            };
            if !is_header_safe(&key, &value) {
                return Err(format!("{name} holds a line break or another control character"));
            }
            if values.insert(key.clone(), value.clone()).is_some_and(|other| other != value) {
                return Err(format!("{name} and another variable give {key} different values"));
            }
        }
        Ok(Self { provider, values, files })
    }

    /// Reads the key files again. A value is kept if its file is missing or empty, as during
    /// rotation.
    pub(super) fn reread_files(&mut self) {
        for (key, path) in &self.files {
            if let Some(value) = read_secret(path).ok().filter(|value| is_header_safe(key, value)) {
                self.values.insert(key.clone(), value);
            }
        }
    }

    /// Makes uploads to S3 carry SHA-256 checksums, unless an algorithm is already set.
    pub(super) fn enable_upload_checksums(&mut self) {
        self.values
            .entry("AWS_CHECKSUM_ALGORITHM".to_owned())
            .or_insert_with(|| "sha256".to_owned());
    }

    /// Turns bulk deletes off. Only the S3 client uses them by default and can work without them.
    pub(super) fn disable_bulk_deletes(&mut self) {
        if self.provider == Provider::S3 {
            self.values.insert("AWS_DISABLE_BULK_DELETE".to_owned(), true.to_string());
        }
    }

    fn parsed_values<K: FromStr>(&self) -> impl Iterator<Item = (K, &String)> {
        self.values.iter().filter_map(|(name, value)| Some((parse_config_key(name)?, value)))
    }

    /// Whether all keys of at least one of `sets` have a value.
    fn has_any_key_set<K: FromStr + PartialEq>(&self, sets: &[&[K]]) -> bool {
        let has = |wanted: &K| self.parsed_values::<K>().any(|(key, _)| key == *wanted);
        sets.iter().any(|set| set.iter().all(has))
    }

    /// The values that must be redacted from error messages.
    pub(super) fn secrets(&self) -> Vec<String> {
        let is_secret = |name: &str| {
            !name.ends_with("_FILE")
                && ["KEY", "SECRET", "TOKEN"].iter().any(|word| name.contains(word))
        };
        let secrets =
            self.values.iter().filter(|(name, _)| is_secret(name)).map(|(_, value)| value);
        secrets.filter(|value| value.len() >= REDACTED_SECRET_BYTES_MIN).cloned().collect()
    }

    /// Fails if no credentials are set, unless `instance_credentials` allows the store to ask the
    /// cloud's metadata service for them.
    pub(super) fn check(&self, instance_credentials: bool) -> Result<(), String> {
        let (has_credentials, expected_variables) = match self.provider {
            Provider::S3 => {
                use AmazonS3ConfigKey::{
                    AccessKeyId, RoleArn, SecretAccessKey, WebIdentityTokenFile,
                };
                let sets: [&[_]; 2] =
                    [&[AccessKeyId, SecretAccessKey], &[RoleArn, WebIdentityTokenFile]];
                (self.has_any_key_set(&sets), "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
            }
            Provider::Google => {
                use GoogleConfigKey::{
                    ApplicationCredentials, BearerToken, ServiceAccount, ServiceAccountKey,
                };
                let sets: [&[_]; 4] = [
                    &[ApplicationCredentials],
                    &[BearerToken],
                    &[ServiceAccount],
                    &[ServiceAccountKey],
                ];
                (self.has_any_key_set(&sets), "GOOGLE_APPLICATION_CREDENTIALS")
            }
            Provider::Azure => {
                use AzureConfigKey::{
                    AccessKey, AuthorityId, ClientId, ClientSecret, CredentialType,
                    FederatedTokenFile, SasKey, Token,
                };
                let sets: [&[_]; 5] = [
                    &[AccessKey],
                    &[SasKey],
                    &[Token],
                    &[AuthorityId, ClientId, ClientSecret],
                    &[AuthorityId, ClientId, FederatedTokenFile],
                ];
                let is_managed = |(key, value): (AzureConfigKey, &String)| {
                    key == CredentialType && value == "managed_identity"
                };
                let has = self.has_any_key_set(&sets) && !self.parsed_values().any(is_managed);
                (has, "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY")
            }
        };
        if has_credentials || instance_credentials {
            return Ok(());
        }
        Err(format!(
            "there are no credentials: set {expected_variables}, or allow instance credentials"
        ))
    }

    /// Whether an endpoint is plain HTTP. Fails for an endpoint that is not a valid URL, because
    /// `object_store` would panic on it.
    pub(super) fn has_plain_endpoint(&self) -> Result<bool, String> {
        let is_endpoint = |name: &str| name.contains("ENDPOINT") || name.ends_with("BASE_URL");
        let mut is_plain = false;
        for (name, value) in &self.values {
            if is_endpoint(name) && !name.contains("FABRIC") {
                let url = url::Url::parse(value).ok().filter(|url| {
                    let has_login = !url.username().is_empty() || url.password().is_some();
                    let uri = value.parse::<http::Uri>();
                    !has_login && uri.is_ok_and(|uri| uri.host().is_some())
                });
                match url.as_ref().map(url::Url::scheme) {
                    Some("http") => is_plain = true,
                    Some("https") => {}
                    _ => {
                        return Err(format!(
                            "{name} must be https://HOST[:PORT] or http://HOST[:PORT]"
                        ));
                    }
                }
            }
        }
        Ok(is_plain)
    }

    /// Returns an S3 builder with these settings. Request bodies are not signed over TLS, which
    /// already protects them, because their SHA-256 can cost more CPU than the rest of an upload.
    pub(super) fn s3_builder(&self, client: ClientOptions) -> Result<AmazonS3Builder, String> {
        let builder = AmazonS3Builder::new()
            .with_client_options(client)
            .with_unsigned_payload(!self.has_plain_endpoint()?);
        Ok(self
            .parsed_values()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value)))
    }

    pub(super) fn build(
        &self,
        url: &BucketUrl,
        options: ConnectOptions,
    ) -> Result<Arc<dyn CloudStore>, String> {
        self.check(options.instance_credentials)?;
        let client = ClientOptions::new()
            .with_allow_http(self.has_plain_endpoint()?)
            .with_connect_timeout(Duration::from_millis(CONNECT_TIMEOUT_MS))
            .with_timeout(Duration::from_millis(REQUEST_MS));
        let max_backoff = Duration::from_millis(BACKOFF_MS_MAX);
        let retry = RetryConfig {
            backoff: BackoffConfig { max_backoff, ..Default::default() },
            max_retries: 1_000,
            retry_timeout: options.retry_timeout,
        };
        let built: object_store::Result<Arc<dyn CloudStore>> = match self.provider {
            Provider::S3 => {
                let builder = self.s3_builder(client)?.with_retry(retry);
                builder.with_bucket_name(&url.bucket).build().map(|store| Arc::new(store) as _)
            }
            Provider::Google => {
                // Bulk deletes are turned off, because they need Google's JSON API, which
                // compatible stores and proxies often lack. Every other request uses the XML API.
                let builder = GoogleCloudStorageBuilder::new()
                    .with_client_options(client)
                    .with_retry(retry)
                    .with_disable_bulk_delete(true);
                let builder = self
                    .parsed_values()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                builder.with_bucket_name(&url.bucket).build().map(|store| Arc::new(store) as _)
            }
            Provider::Azure => {
                let builder =
                    MicrosoftAzureBuilder::new().with_client_options(client).with_retry(retry);
                let builder = self
                    .parsed_values()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                builder.with_container_name(&url.bucket).build().map(|store| Arc::new(store) as _)
            }
        };
        built.map_err(|error| error.to_string())
    }
}
