//! Stores objects under one prefix of an object store.
//!
//! Invariants:
//! - Credentials appear in no error.
//! - No metadata service is asked for credentials unless the operator allows it.

mod client;
mod credentials;
#[cfg(any(test, feature = "testing"))]
pub mod faulty;
mod lease;
mod limits;
mod location;
mod multipart;
mod private;
mod redact;
#[cfg(test)]
mod tests;
pub mod waits;

pub use credentials::{ConnectOptions, aws_credentials};
pub use lease::Lease;
pub(crate) use location::BucketUrl;
pub use location::Location;
pub use location::url_scheme;
pub use multipart::Multipart;

use bytes::Bytes;
use client::Client;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload, PutResult, UpdateVersion,
};
use private::PrivateRoot;
use purlin_base::env::sync::{Mutex, MutexGuard};
use redact::redacted;
use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A PUT is sent a second time (*hedged*) if it has no response after this time plus the time to
/// send its body.
const HEDGE_DELAY_MS: u64 = 12_000;
/// The upload rate from which the time to send a PUT's body is estimated.
const HEDGE_BYTES_PER_MS: u64 = 200;

/// An object's version, which changes whenever its content does.
#[derive(Debug, Clone, PartialEq)]
pub struct Version(UpdateVersion);

/// A stored object. Its name is relative to the prefix.
#[derive(Debug)]
pub struct Object {
    pub name: String,
    pub bytes: u64,
    pub version: Version,
}

/// A prefix in a bucket. Clones share their connections.
#[derive(Clone)]
pub struct Bucket {
    client: Arc<Mutex<Client>>,
    prefix: Key,
    /// The local directory, if the URL begins with `file://`.
    directory: Option<PathBuf>,
    /// Sets the file permissions that keep the machine's other users out of `directory`. It is
    /// `None` unless the directory is private.
    private: Option<PrivateRoot>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Bucket").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl Bucket {
    /// Takes its credentials from the environment. Sends no request.
    pub fn connect(url: &BucketUrl, options: ConnectOptions) -> Result<Self, String> {
        Self::connect_with(url, options, &[])
    }

    /// As [`Self::connect`], with the settings that an Iceberg catalog has handed out. `vended` has
    /// them under the names of their environment variables.
    pub fn connect_with(
        url: &BucketUrl,
        options: ConnectOptions,
        vended: &[(String, String)],
    ) -> Result<Self, String> {
        let settings = credentials::Settings::from_environment(url.provider)?
            .with_catalog_variables(vended)?;
        Ok(Self::new(Client::new(url, options, settings)?, url.prefix.clone()))
    }

    fn new(client: Client, prefix: Key) -> Self {
        Self { client: Arc::new(Mutex::new(client)), prefix, directory: None, private: None }
    }

    fn client(&self) -> MutexGuard<'_, Client> {
        self.client.lock()
    }

    /// As [`Self::connect`], also for a `file://` URL. A directory has no conditional updates, and what
    /// is written there is closed to other users.
    pub fn open(url: &str, options: ConnectOptions) -> Result<Self, String> {
        let bucket = Self::open_shared(url, options)?;
        Ok(Self { private: bucket.directory.clone().map(PrivateRoot::new), ..bucket })
    }

    /// As [`Self::open`], for objects that other programs read. Their files follow the umask.
    pub fn open_shared(url: &str, options: ConnectOptions) -> Result<Self, String> {
        match Location::parse(url.into())? {
            Location::Bucket(url) => Self::connect(&url, options),
            Location::Directory(path) if url_scheme(url).is_some() => {
                let prefix = Key::from_absolute_path(&path).map_err(|error| error.to_string())?;
                let store = LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true);
                let client = Client::fixed(Arc::new(store), Vec::new());
                Ok(Self { directory: Some(path), ..Self::new(client, prefix) })
            }
            Location::Directory(_) => {
                Err("expected a URL that begins with s3://, gs://, az:// or file:///".to_owned())
            }
        }
    }

    /// Returns a handle whose prefix is this one's subdirectory `name`.
    pub fn below(&self, name: &str) -> io::Result<Self> {
        let directory = self.directory.as_ref().map(|directory| directory.join(name));
        Ok(Self { prefix: self.key(name)?, directory, ..self.clone() })
    }

    /// Keeps the machine's other users out of the top-level directory `name`, if the bucket is a
    /// private local directory that contains it.
    pub async fn close_to_others(&self, name: &str) {
        if let Some(root) = &self.private {
            root.close(name).await;
        }
    }

    /// Creates an object's top-level directory with a private mode. This must precede each write,
    /// because `object_store` removes a directory with its last object, and creates it again with
    /// the umask's mode.
    async fn prepare(&self, name: &str) {
        if let Some((root, directory)) = self.private.as_ref().zip(self.directory.as_ref()) {
            root.prepare(&directory.join(name)).await;
        }
    }

    fn store(&self) -> Arc<dyn ObjectStore> {
        self.client().store()
    }

    fn key(&self, name: &str) -> io::Result<Key> {
        Key::parse(format!("{}/{name}", self.prefix)).map_err(io::Error::other)
    }

    fn object(&self, meta: ObjectMeta) -> Object {
        let key = meta.location.as_ref();
        let name = key.strip_prefix(self.prefix.as_ref()).unwrap_or(key).trim_start_matches('/');
        let version = Version(UpdateVersion { e_tag: meta.e_tag, version: meta.version });
        Object { name: name.to_owned(), bytes: meta.size, version }
    }

    /// Converts a store's error to a short I/O error without credentials.
    fn explain(&self, error: object_store::Error) -> io::Error {
        let kind = match error {
            object_store::Error::NotFound { .. } => ErrorKind::NotFound,
            object_store::Error::PermissionDenied { .. }
            | object_store::Error::Unauthenticated { .. } => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        // Only the innermost error tells a refused connection from a bad certificate.
        let outermost: &dyn std::error::Error = &error;
        let innermost = std::iter::successors(Some(outermost), |error| error.source()).last();
        let mut text = error.to_string();
        let cause = innermost.unwrap_or(outermost).to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        io::Error::new(kind, redacted(summary(&text).unwrap_or(text), self.client().secrets()))
    }

    /// The object's name, size and version, or `None` if there is no such object.
    pub async fn head(&self, name: &str) -> io::Result<Option<Object>> {
        Ok(self.meta(name).await?.map(|meta| self.object(meta)))
    }

    /// When the object was written, by the store's clock. `None` if there is no such object.
    pub async fn modified_ms(&self, name: &str) -> io::Result<Option<i64>> {
        Ok(self.meta(name).await?.map(|meta| meta.last_modified.timestamp_millis()))
    }

    async fn meta(&self, name: &str) -> io::Result<Option<ObjectMeta>> {
        match waits::tracked(self.store().head(&self.key(name)?)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            response => response.map(Some).map_err(|error| self.explain(error)),
        }
    }

    /// The whole object, or `None` if there is none. Fails if it is larger than `limit`.
    pub async fn get(&self, name: &str, limit: u64) -> io::Result<Option<(Bytes, Version)>> {
        let response = match waits::tracked(self.store().get(&self.key(name)?)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            response => response.map_err(|error| self.explain(error))?,
        };
        let object = self.object(response.meta.clone());
        if object.bytes > limit {
            return Err(ErrorKind::FileTooLarge.into());
        }
        Ok(Some((
            waits::tracked(response.bytes()).await.map_err(|error| self.explain(error))?,
            object.version,
        )))
    }

    pub async fn get_range(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        waits::tracked(self.store().get_range(&self.key(name)?, range))
            .await
            .map_err(|error| self.explain(error))
    }

    /// Writes an object. Its name must never be used for other content, because the request may be
    /// sent twice, and the slower of the two could overwrite a later write.
    pub async fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.put_chunks(name, vec![bytes]).await
    }

    /// As [`Self::put`], without joining the content first.
    pub async fn put_chunks(&self, name: &str, chunks: Vec<Bytes>) -> io::Result<()> {
        self.prepare(name).await;
        let result =
            self.send(&self.key(name)?, chunks.into_iter().collect(), PutMode::Overwrite).await;
        result.map(drop).map_err(|error| self.explain(error))
    }

    /// As [`Self::put`]. In a directory, only this user can read the object and its siblings.
    pub async fn put_private(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let Some(path) = self.directory.as_ref().map(|directory| directory.join(name)) else {
            return self.put(name, bytes).await;
        };
        // Some shared file systems have no modes.
        let restrict = |path: &PathBuf, mode| {
            drop(std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)))
        };
        self.prepare(name).await;
        let parent = path.with_file_name("");
        std::fs::create_dir_all(&parent)?;
        restrict(&parent, 0o700);
        self.put(name, bytes).await.inspect(|()| restrict(&path, 0o600))
    }

    /// Sends a PUT, and a second one if the first is slow. The request timeout of `object_store` is
    /// no substitute: it must be long enough for the slowest upload, and a request that reaches it
    /// is not retried.
    async fn send(
        &self,
        key: &Key,
        body: PutPayload,
        mode: PutMode,
    ) -> object_store::Result<PutResult> {
        let attempt = || async {
            waits::tracked(self.store().put_opts(key, body.clone(), mode.clone().into())).await
        };
        let hedge_delay = Duration::from_millis(
            HEDGE_DELAY_MS + body.content_length() as u64 / HEDGE_BYTES_PER_MS,
        );
        let second = async {
            tokio::time::sleep(hedge_delay).await;
            attempt().await
        };
        let result = tokio::select! {
            biased;
            result = attempt() => result,
            result = second => result,
        };
        if result.as_ref().is_err_and(demands_checksum) {
            self.client().change(credentials::Settings::enable_upload_checksums);
            return attempt().await;
        }
        result
    }

    /// Writes only over the `expected` version, or over no object. Returns `None` if it finds
    /// other content there.
    pub async fn put_if(
        &self,
        name: &str,
        bytes: Bytes,
        expected: Option<Version>,
    ) -> io::Result<Option<Version>> {
        self.prepare(name).await;
        let mode = expected.map_or(PutMode::Create, |Version(version)| PutMode::Update(version));
        let key = self.key(name)?;
        let payload = bytes.clone().into();
        let error = match self.send(&key, payload, mode).await {
            Ok(written) => return Ok(Some(Version(written.into()))),
            Err(error) => error,
        };
        // If only the response was lost, a retry conflicts with the first attempt.
        match (self.get(name, bytes.len() as u64).await, error) {
            (Ok(Some((stored, version))), _) if stored == bytes => Ok(Some(version)),
            (
                _,
                object_store::Error::AlreadyExists { .. }
                | object_store::Error::Precondition { .. },
            ) => Ok(None),
            (_, error) => Err(self.explain(error)),
        }
    }

    /// Every object below `directory`, in no particular order.
    pub fn list(&self, directory: &str) -> io::Result<BoxStream<'_, io::Result<Object>>> {
        let listed = self.store().list(Some(&self.key(directory)?));
        Ok(self.objects(listed))
    }

    /// As [`Self::list`], for the names after `name`.
    pub fn list_after(
        &self,
        directory: &str,
        name: &str,
    ) -> io::Result<BoxStream<'_, io::Result<Object>>> {
        let listed = self.store().list_with_offset(Some(&self.key(directory)?), &self.key(name)?);
        Ok(self.objects(listed))
    }

    fn objects(
        &self,
        listed: BoxStream<'static, object_store::Result<ObjectMeta>>,
    ) -> BoxStream<'_, io::Result<Object>> {
        let next = |mut rest: BoxStream<'static, _>| async {
            Some((waits::tracked(rest.next()).await?, rest))
        };
        stream::unfold(listed, next)
            .map_ok(|meta| self.object(meta))
            .map_err(|error| self.explain(error))
            .boxed()
    }

    /// The names of the directories in `directory`.
    pub async fn directories(&self, directory: &str) -> io::Result<Vec<String>> {
        let listed =
            waits::tracked(self.store().list_with_delimiter(Some(&self.key(directory)?))).await;
        let response = listed.map_err(|error| self.explain(error))?.common_prefixes;
        Ok(response.iter().filter_map(Key::filename).map(str::to_owned).collect())
    }

    /// The names of the objects in `directory`, without those in its subdirectories.
    pub async fn files(&self, directory: &str) -> io::Result<Vec<String>> {
        let listed =
            waits::tracked(self.store().list_with_delimiter(Some(&self.key(directory)?))).await;
        let response = listed.map_err(|error| self.explain(error))?.objects;
        Ok(response
            .iter()
            .filter_map(|object| object.location.filename())
            .map(str::to_owned)
            .collect())
    }

    /// Replaces `to` atomically.
    pub async fn copy(&self, from: &str, to: &str) -> io::Result<()> {
        self.prepare(to).await;
        let from = self.key(from)?;
        let to = self.key(to)?;
        waits::tracked(self.store().copy(&from, &to)).await.map_err(|error| self.explain(error))
    }

    /// Deletes objects. One that is already gone is no error. Some S3-compatible stores refuse bulk
    /// deletes, each with a different status, so a failed bulk delete is retried as single deletes.
    pub async fn remove(&self, names: &[String]) -> io::Result<()> {
        // An empty list returns early. It would succeed without a request, and `note_bulk_success`
        // would then reset the count of failures after which bulk deletes are turned off.
        if names.is_empty() {
            return Ok(());
        }
        let keys = names.iter().map(|name| self.key(name)).collect::<io::Result<Vec<_>>>()?;
        let is_bulk = self.client().deletes_in_bulk();
        let Err(error) = delete(self.store(), keys.clone(), is_bulk).await else {
            self.client().note_bulk_success();
            return Ok(());
        };
        if !is_bulk {
            return Err(self.explain(error));
        }
        // Another call may have changed the client to single deletes meanwhile.
        let single_delete_client =
            self.client().changed(credentials::Settings::disable_bulk_deletes);
        let store = single_delete_client
            .map_or_else(|| self.store(), |mut single_delete_client| single_delete_client.store());
        delete(store, keys, false).await.map_err(|error| self.explain(error))?;
        self.client().note_bulk_failure();
        Ok(())
    }
}

/// Deletes `keys`. A bulk delete skips missing objects, so its "not found" is a real failure.
async fn delete(
    store: Arc<dyn ObjectStore>,
    keys: Vec<Key>,
    is_bulk: bool,
) -> object_store::Result<()> {
    let mut results = store.delete_stream(stream::iter(keys).map(Ok).boxed());
    while let Some(result) = waits::tracked(results.next()).await {
        match result {
            Ok(_) => {}
            Err(object_store::Error::NotFound { .. }) if !is_bulk => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether the store refused a PUT for lack of a checksum, as S3 does with Object Lock.
fn demands_checksum(error: &object_store::Error) -> bool {
    error.to_string().to_ascii_lowercase().contains("content-md5")
}

/// The code and message of a store's error document, which can be long.
fn summary(text: &str) -> Option<String> {
    let element = |name: &str| Some(text.split_once(name)?.1.split_once("</")?.0.to_owned());
    Some(format!("{}: {}", element("<Code>")?, element("<Message>")?))
}
