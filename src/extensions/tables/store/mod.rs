//! Reads and writes the files of a table sink by URL, in buckets and local directories. A write
//! that has returned is durable.
//!
//! As in Iceberg's metadata, the path of a URL is literal: `%20` is three characters of a name. A
//! failed request gives `Error::Outage`, which the pipeline retries, even if the store denied it.
//! An operator can then correct the permissions while the pipeline waits.

mod upload;

pub(crate) use upload::Upload;

use bytes::Bytes;
use futures::TryStreamExt as _;
use purlin_base::env::sync::Mutex;
use purlin_bucket::{Bucket, ConnectOptions, Location, Version, url_scheme};
use purlin_pipelines::{Error, Reply};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The largest file that is read whole.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 20;

/// How long a failing request is repeated before the pipeline reports an outage.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The most clients that are cached. Each renewal of credentials adds a client.
const CLIENTS_MAX: usize = 8;

/// Settings of a store, under the names of their environment variables.
pub(crate) type Variables = Vec<(String, String)>;

/// Selects files by their URL.
pub(crate) type Filter<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// An Iceberg catalog that hands out credentials for its tables' files.
pub(crate) trait CredentialVendor: Send + Sync {
    /// The current settings for the file at `url`.
    fn variables<'a>(&'a self, url: &'a str) -> Reply<'a, Variables>;
}

/// Reads and writes files by URL. Clones share their connections.
#[derive(Clone)]
pub(crate) struct Store {
    /// Whether credentials may come from the machine's metadata service.
    instance_credentials: bool,
    vendor: Option<Arc<dyn CredentialVendor>>,
    /// The cached clients, by the URL of their bucket and by their settings.
    clients: Arc<Mutex<BTreeMap<(String, Variables), Bucket>>>,
}

/// Checks a URL from a pipeline file, and gives it its standard form. An error is a phrase such as
/// "must be ...", before which the caller puts the setting's name.
pub(crate) fn parse_url(text: &str) -> Result<String, String> {
    const EXPECTED_FORMS: &str = "must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///ABSOLUTE/PATH";
    match Location::parse(text.into()) {
        Ok(Location::Bucket(url)) => Ok(url.to_string()),
        Ok(Location::Directory(path)) if url_scheme(text).is_some() => {
            let parts = path.to_str().ok_or(EXPECTED_FORMS)?.split('/');
            let parts: Vec<&str> = parts.filter(|part| !matches!(*part, "" | ".")).collect();
            let is_forbidden = |letter: char| letter.is_control() || "?#".contains(letter);
            if parts.is_empty()
                || parts.iter().any(|part| *part == ".." || part.contains(is_forbidden))
            {
                return Err(
                    "must name a directory, without `..`, `?`, `#` or control characters".into()
                );
            }
            Ok(format!("file:///{}", parts.join("/")))
        }
        _ => Err(EXPECTED_FORMS.to_owned()),
    }
}

/// The last segment of a URL.
pub(crate) fn file_name(url: &str) -> &str {
    url.rsplit_once('/').map_or(url, |(_, name)| name)
}

/// Whether `url` names a whole bucket, and so can have no sibling directory.
pub(crate) fn is_bucket(url: &str) -> bool {
    split(url).1.is_empty()
}

/// Whether `url` is below `directory`, however each spells its scheme.
pub(crate) fn is_below(url: &str, directory: &str) -> bool {
    let (root, path) = split(url);
    let (other, prefix) = split(directory);
    root == other
        && (prefix.is_empty()
            || path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/')))
}

/// Splits `url` into the URL of its bucket, and the object's name in that bucket. It also accepts
/// the local paths that other engines write, `file:/a` and `/a`.
fn split(url: &str) -> (String, &str) {
    match url.split_once("://") {
        Some((scheme, rest)) if scheme != "file" => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            let (scheme, bucket) = match scheme {
                "s3a" | "s3n" => ("s3", host),
                "abfs" | "abfss" | "wasb" | "wasbs" => {
                    ("az", host.split('@').next().unwrap_or(host))
                }
                _ => (scheme, host),
            };
            (format!("{scheme}://{bucket}"), path)
        }
        _ => ("file:///".to_owned(), url.trim_start_matches("file:").trim_start_matches('/')),
    }
}

/// Builds the error for a failed request. It is an outage, so the pipeline retries.
fn failed(verb: &str, url: &str, error: &io::Error) -> Error {
    Error::Outage(format!("cannot {verb} {}: {error}", url.escape_debug()))
}

impl Store {
    /// Takes credentials from the environment, and from the machine's metadata service if allowed.
    pub(crate) fn new(instance_credentials: bool) -> Self {
        Self { instance_credentials, vendor: None, clients: Arc::default() }
    }

    pub(crate) fn with_vendor(self, vendor: Arc<dyn CredentialVendor>) -> Self {
        Self { vendor: Some(vendor), ..self }
    }

    /// A store for tests. A request for a `file://` URL goes to the one of `buckets` whose
    /// variables equal those that the `CredentialVendor` returns for it.
    #[cfg(test)]
    pub(crate) fn simulated(buckets: [(Variables, Bucket); 2]) -> Self {
        let clients =
            buckets.map(|(variables, bucket)| (("file:///".to_owned(), variables), bucket));
        Self { clients: Arc::new(Mutex::new(clients.into())), ..Self::new(false) }
    }

    /// Returns a client for the bucket of `url`, and the object's name in that bucket.
    async fn locate<'a>(&self, url: &'a str) -> Result<(Bucket, &'a str), Error> {
        // A URL with a control character need not be the user's mistake: the Iceberg catalog of
        // SeaweedFS puts one into the location of a table in a nested namespace. The error
        // therefore advises another location or namespace.
        if url.contains(|character: char| character.is_ascii_control()) {
            return Err(Error::Fatal(format!(
                "cannot use {}, which has a control character; use a table in another location or namespace",
                url.escape_debug()
            )));
        }
        let (root, name) = split(url);
        let variables = match &self.vendor {
            Some(vendor) => vendor.variables(url).await?,
            None => Vec::new(),
        };
        let key = (root, variables);
        let mut clients = self.clients.lock();
        if let Some(bucket) = clients.get(&key) {
            return Ok((bucket.clone(), name));
        }
        let (root, variables) = &key;
        let options = ConnectOptions {
            instance_credentials: self.instance_credentials,
            retry_timeout: RETRY_TIMEOUT,
        };
        let bucket = match Location::parse(root.into()) {
            Ok(Location::Bucket(root)) => Bucket::connect_with(&root, options, variables),
            _ => Bucket::open_shared(root, options),
        };
        let bucket = bucket.map_err(|cause| {
            let cause =
                cause.replace("allow instance credentials", "`instance_credentials = true`");
            Error::Fatal(format!("cannot use {}: {cause}", root.escape_debug()))
        })?;
        if clients.len() == CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(key, bucket.clone());
        Ok((bucket, name))
    }

    /// The whole file, or `None` if it does not exist.
    pub(crate) async fn find(&self, url: &str) -> Result<Option<(Bytes, Version)>, Error> {
        let (bucket, name) = self.locate(url).await?;
        Box::pin(bucket.get(name, FILE_BYTES_MAX))
            .await
            .map_err(|error| failed("read", url, &error))
    }

    pub(crate) async fn get(&self, url: &str) -> Result<Bytes, Error> {
        let stored = self.find(url).await?.map(|(bytes, _)| bytes);
        stored.ok_or_else(|| failed("read", url, &io::Error::other("there is no such file")))
    }

    pub(crate) async fn get_range(&self, url: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let (bucket, name) = self.locate(url).await?;
        Box::pin(bucket.get_range(name, range)).await.map_err(|error| failed("read", url, &error))
    }

    /// `None` if the file does not exist.
    pub(crate) async fn version(&self, url: &str) -> Result<Option<Version>, Error> {
        let (bucket, name) = self.locate(url).await?;
        let stored =
            Box::pin(bucket.head(name)).await.map_err(|error| failed("read", url, &error))?;
        Ok(stored.map(|object| object.version))
    }

    /// `None` if the file does not exist.
    pub(crate) async fn size(&self, url: &str) -> Result<Option<u64>, Error> {
        let (bucket, name) = self.locate(url).await?;
        let stored =
            Box::pin(bucket.head(name)).await.map_err(|error| failed("read", url, &error))?;
        Ok(stored.map(|object| object.bytes))
    }

    /// When the file was last written, by the store's clock. `None` if the file does not exist.
    pub(crate) async fn modified_ms(&self, url: &str) -> Result<Option<i64>, Error> {
        let (bucket, name) = self.locate(url).await?;
        Box::pin(bucket.modified_ms(name)).await.map_err(|error| failed("read", url, &error))
    }

    pub(crate) async fn exists(&self, url: &str) -> Result<bool, Error> {
        Ok(self.version(url).await?.is_some())
    }

    pub(crate) async fn put(&self, url: &str, bytes: Bytes) -> Result<(), Error> {
        let (bucket, name) = self.locate(url).await?;
        Box::pin(bucket.put(name, bytes)).await.map_err(|error| failed("write", url, &error))
    }

    /// Creates a file, unless it exists. Returns `None` if it exists with other content.
    pub(crate) async fn create(&self, url: &str, bytes: Bytes) -> Result<Option<Version>, Error> {
        let (bucket, name) = self.locate(url).await?;
        Box::pin(bucket.put_if(name, bytes, None))
            .await
            .map_err(|error| failed("write", url, &error))
    }

    /// Begins a file that is written piece by piece.
    pub(crate) fn upload(&self, url: &str) -> Upload {
        Upload::new(self.clone(), url.to_owned())
    }

    /// Copies a file within one bucket, atomically. Returns `false` if `from` does not exist.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<bool, Error> {
        let (bucket, source) = self.locate(from).await?;
        let (_, target) = split(to);
        match Box::pin(bucket.copy(source, target)).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Err(failed("write", to, &error))
            }
            // Stores differ in how they report a missing source, so its existence is checked
            // separately.
            Err(error) if self.exists(from).await? => Err(failed("write", to, &error)),
            Err(_) => Ok(false),
        }
    }

    /// The URLs of the files below `directory` that `keep` selects.
    pub(crate) async fn list(
        &self,
        directory: &str,
        keep: Filter<'_>,
    ) -> Result<Vec<String>, Error> {
        let (bucket, prefix) = self.locate(directory).await?;
        let failed = |error| failed("list", directory, &error);
        let mut objects = bucket.list(prefix).map_err(failed)?;
        let mut urls = Vec::new();
        while let Some(object) = objects.try_next().await.map_err(failed)? {
            let Some(rest) = object.name.strip_prefix(prefix) else { continue };
            urls.extend(
                Some(format!("{directory}/{}", rest.trim_start_matches('/')))
                    .filter(|url| keep(url)),
            );
        }
        Ok(urls)
    }

    /// The names of the files in `directory` itself.
    pub(crate) async fn names(&self, directory: &str) -> Result<Vec<String>, Error> {
        let (bucket, prefix) = self.locate(directory).await?;
        bucket.files(prefix).await.map_err(|error| failed("list", directory, &error))
    }

    /// Deletes files. A file that is already gone is no error.
    pub(crate) async fn remove(&self, urls: &[String]) -> Result<(), Error> {
        for urls in urls.chunk_by(|a, b| split(a).0 == split(b).0) {
            let (bucket, _) = self.locate(&urls[0]).await?;
            let names: Vec<String> = urls.iter().map(|url| split(url).1.to_owned()).collect();
            bucket.remove(&names).await.map_err(|error| failed("delete", &urls[0], &error))?;
        }
        Ok(())
    }

    /// Deletes the half-written local files below `directory` whose file name `is_obsolete`
    /// selects.
    pub(crate) async fn remove_unfinished(
        &self,
        directory: &str,
        is_obsolete: Filter<'_>,
    ) -> Result<(), Error> {
        let (bucket, prefix) = self.locate(directory).await?;
        bucket
            .remove_unfinished(prefix, is_obsolete)
            .await
            .map_err(|error| failed("clean", directory, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_get_one_form() {
        for (text, url) in
            [("s3a://lake/a/", "s3://lake/a"), (" FILE:///a%20b//./c/", "file:///a b/c")]
        {
            assert_eq!(parse_url(text).as_deref(), Ok(url));
        }
        for text in [
            "lake",
            "/lake",
            "file://lake",
            "file:///",
            "file:///a/../b",
            "s3://k:s@lake",
            "http://a",
        ] {
            assert!(parse_url(text).is_err(), "{text}");
        }
        assert!(is_below("file:/a/b", "file:///a") && is_below("s3a://lake/b", "s3://lake"));
        assert!(!is_below("/ab/c", "/a") && !is_below("s3://other/a/b", "s3://lake/a"));
    }

    #[tokio::test]
    async fn a_local_file_appears_whole_and_under_its_literal_name() -> Result<(), Error> {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::new(false);
        let root = format!("file://{}", directory.path().display());
        let url = format!("{root}/a=%2F b/large");
        let copy = format!("{root}/c/copy");
        let mut upload = store.upload(&url);
        for byte in 0..4 {
            upload.write(vec![byte; 3 << 20].into()).await?;
        }
        assert!(matches!(store.get(&format!("{root}/\u{1f}")).await, Err(Error::Fatal(_))));
        assert!(!store.copy(&url, &copy).await?);
        upload.finish().await?;
        assert!(directory.path().join("a=%2F b/large").exists());
        assert!(store.copy(&url, &copy).await?);
        assert_eq!(*store.get_range(&copy, (9 << 20) - 1..(9 << 20) + 1).await?, [2, 3]);
        assert_eq!(store.list(&root, &|listed| listed != copy).await?, [url]);

        let paths = ["c/dead#1", "c/live#1"].map(|name| directory.path().join(name));
        for path in &paths {
            std::fs::write(path, "").expect("writable");
        }
        store.remove_unfinished(&root, &|name| name == "dead").await?;
        assert_eq!(paths.map(|path| path.exists()), [false, true]);
        Ok(())
    }
}
