//! A store in memory that fails, stalls or loses responses, for tests.

use super::Bucket;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A fake credential that every injected error contains, as a real store's error may quote the
/// request. Tests can then check that it is redacted.
pub(crate) const SECRET: &str = "the-secret-key";

/// What happens to one client. Requests count from 0.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    None,
    /// This request fails, and so does every later one.
    FailFrom(usize),
    /// The process is paused for this long before it sends this request.
    PauseAt(usize, Duration),
    /// This request never gets a response.
    HangAt(usize),
    /// Every conditional write takes effect, and then reports an error.
    LoseResponses,
    /// Conditional writes are carried out whether or not their condition holds.
    IgnoreConditions,
}

/// Lets a test delay or fail each request of a client.
pub trait Script: fmt::Debug + Send + Sync {
    /// The time until the request takes effect; `None` if it fails.
    fn admit(&self) -> Option<Duration>;
    /// Whether this object is stored, and whether its PUT reports success.
    fn put(&self, name: &str) -> (bool, bool);
}

/// The objects, shared by all clients.
#[derive(Debug, Clone, Default)]
pub struct Server(Arc<InMemory>);

impl Server {
    pub fn client(&self, fault: Fault) -> Bucket {
        self.connect(fault, None)
    }

    pub fn scripted(&self, script: Arc<dyn Script>) -> Bucket {
        self.connect(Fault::None, Some(script))
    }

    fn connect(&self, fault: Fault, script: Option<Arc<dyn Script>>) -> Bucket {
        let objects = Arc::clone(&self.0);
        let requests = Arc::default();
        let gate = Arc::default();
        let store = Arc::new(Client { objects, fault, script, requests, gate });
        Bucket::new(super::Client::fixed(store, vec![SECRET.to_owned()]), Key::from("some/prefix"))
    }

    /// An independent server with a copy of the current objects.
    pub fn fork(&self) -> Self {
        Self(Arc::new(self.0.fork()))
    }
}

#[derive(Debug, Clone)]
struct Client {
    objects: Arc<InMemory>,
    fault: Fault,
    script: Option<Arc<dyn Script>>,
    /// The number of requests so far.
    requests: Arc<AtomicUsize>,
    /// Held during a pause, so that the pause stops the client's other tasks too.
    gate: Arc<tokio::sync::Mutex<()>>,
}

/// The error with which a request is made to fail.
fn injected() -> object_store::Error {
    object_store::Error::Generic { store: "test", source: format!("503 for {SECRET}").into() }
}

impl Client {
    /// Applies the script and the fault before a request, and so delays it, fails it or lets it
    /// pass.
    async fn admit(&self) -> Result<()> {
        if let Some(script) = &self.script {
            tokio::time::sleep(script.admit().ok_or_else(injected)?).await;
        }
        let gate = self.gate.lock().await;
        match (self.fault, self.requests.fetch_add(1, Ordering::SeqCst)) {
            (Fault::FailFrom(first), request) if request >= first => return Err(injected()),
            (Fault::PauseAt(at, time), request) if request == at => tokio::time::sleep(time).await,
            (Fault::HangAt(at), request) if request == at => {
                drop(gate);
                std::future::pending().await
            }
            _ => {}
        }
        Ok(())
    }
}

impl fmt::Display for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", self.fault)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Client {
    async fn put_opts(
        &self,
        key: &Key,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.admit().await?;
        if let Some((is_stored, succeeds)) =
            self.script.as_ref().map(|script| script.put(key.as_ref()))
        {
            let objects = if is_stored { &*self.objects } else { &InMemory::new() };
            return objects
                .put_opts(key, body, options)
                .await
                .ok()
                .filter(|_| succeeds)
                .ok_or_else(injected);
        }
        match self.fault {
            Fault::IgnoreConditions => {
                self.objects.put_opts(key, body, PutOptions::default()).await
            }
            Fault::LoseResponses if options.mode != PutMode::Overwrite => {
                self.objects.put_opts(key, body, options).await.and_then(|_| Err(injected()))
            }
            _ => self.objects.put_opts(key, body, options).await,
        }
    }

    async fn put_multipart_opts(
        &self,
        key: &Key,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.admit().await?;
        self.objects.put_multipart_opts(key, options).await
    }

    async fn get_opts(&self, key: &Key, options: GetOptions) -> Result<GetResult> {
        self.admit().await?;
        self.objects.get_opts(key, options).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, Result<Key>>,
    ) -> BoxStream<'static, Result<Key>> {
        let client = self.clone();
        let admitted =
            async move { client.admit().await.map(|()| client.objects.delete_stream(keys)) };
        stream::once(admitted).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        let client = self.clone();
        let prefix = prefix.cloned();
        let admitted =
            async move { client.admit().await.map(|()| client.objects.list(prefix.as_ref())) };
        stream::once(admitted).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        self.admit().await?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> Result<()> {
        self.admit().await?;
        self.objects.copy_opts(from, to, options).await
    }
}
