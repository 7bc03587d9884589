//! An S3 server in memory, on loopback, that injects faults.
//!
//! It serves the requests of tiered storage. All bucket names mean the same bucket, and signatures
//! are not checked.
//!
//! A test chooses the faults with a rule: a function that maps each request to an action.

use bytes::Bytes;
use purlin_base::env::sync::{Condvar, Mutex};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

const CONNECTIONS_MAX: usize = 512;
/// The most bytes of a request's first line and headers.
const HEAD_BYTES_MAX: u64 = 64 << 10;
const BODY_BYTES_MAX: usize = 256 << 20;
/// The keys in a page of a listing. It is fewer than in S3, so short runs need several pages.
const PAGE_KEYS: usize = 100;
/// The error with which S3 refuses a PUT without a checksum under Object Lock.
const MISSING_CHECKSUM_ERROR: &str = "<Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is \
    required for Put Object requests with Object Lock parameters</Message>";

/// What a rule sees of a request.
#[derive(Debug)]
pub struct Request {
    /// `GET`, `HEAD`, `PUT`, `LIST`, or `DELETE`, also for a bulk delete.
    pub method: &'static str,
    /// The key without the bucket's name, the prefix of a listing, or the first key of a bulk
    /// delete.
    pub key: String,
    pub access_key: String,
    pub has_checksum: bool,
    /// Whether it is a bulk delete, which names its keys in the body.
    pub is_bulk: bool,
}

/// How the server treats a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Serves the request without a fault.
    Serve,
    /// Serves the request after this time.
    Delay(Duration),
    /// Responds with this HTTP status, and has no effect.
    Status(u16),
    /// Fails as a PUT without a checksum does under Object Lock.
    DemandChecksum,
    /// Waits until another rule is set, and then takes effect, even if the client has gone.
    Hang,
    /// Takes effect, and closes the connection instead of responding.
    LoseResponse,
    /// Closes the connection halfway through the body of a GET.
    Truncate,
    /// Flips one bit in the body of a GET.
    FlipBit,
}

/// Requests that arrived, and the bytes of those that took effect.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    /// By [`Request::method`].
    pub requests: BTreeMap<&'static str, u64>,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
}

type Rule = Arc<dyn Fn(&Request) -> Action + Send + Sync>;

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    counts: Counts,
    rule: Option<Rule>,
    /// Counts the rules that were set. A hanging request waits for it to change.
    rule_version: u64,
    connections: BTreeMap<usize, Arc<TcpStream>>,
    is_stopped: bool,
}

/// What the `Server` shares with its threads.
#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    rule_changed: Condvar,
}

/// Serves until it is dropped.
pub struct Server {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Server").field(&self.address).finish()
    }
}

impl Server {
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let server = Self { address: listener.local_addr()?, shared: Arc::default() };
        let shared = Arc::clone(&server.shared);
        Builder::new().name("s3".to_owned()).spawn(move || shared.accept(&listener))?;
        Ok(server)
    }

    /// The environment variables that point a client at this server. Rules tell clients apart by
    /// `access_key`.
    pub fn variables(&self, access_key: &str) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", access_key.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "unchecked-secret".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("NO_PROXY", self.address.ip().to_string()),
        ]
    }

    /// The environment of a client of Google's XML API, which then asks nobody for a token.
    pub fn google_variables(&self) -> Vec<(&'static str, String)> {
        let key =
            r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#;
        vec![
            ("GOOGLE_SERVICE_ACCOUNT_KEY", key.to_owned()),
            ("GOOGLE_BASE_URL", format!("http://{}", self.address)),
            ("NO_PROXY", self.address.ip().to_string()),
        ]
    }

    /// Sets the rule that decides each request's action, and releases the requests that hang.
    pub fn set_rule(&self, rule: impl Fn(&Request) -> Action + Send + Sync + 'static) {
        let mut state = self.shared.state.lock();
        state.rule = Some(Arc::new(rule));
        state.rule_version += 1;
        self.shared.rule_changed.notify_all();
    }

    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.shared.state.lock().objects.clone()
    }

    pub fn put(&self, key: &str, bytes: Bytes) {
        self.shared.state.lock().objects.insert(key.to_owned(), bytes);
    }

    pub fn remove(&self, key: &str) {
        self.shared.state.lock().objects.remove(key);
    }

    pub fn counts(&self) -> Counts {
        self.shared.state.lock().counts.clone()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.is_stopped = true;
        for stream in state.connections.values() {
            let _ = stream.shutdown(Shutdown::Both);
        }
        drop(state);
        self.set_rule(|_| Action::Serve);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for (id, stream) in listener.incoming().enumerate() {
            let mut state = self.state.lock();
            if state.is_stopped {
                return;
            }
            let has_capacity = state.connections.len() < CONNECTIONS_MAX;
            let Some(stream) = stream.ok().filter(|_| has_capacity).map(Arc::new) else { continue };
            let shared = Arc::clone(&self);
            let served = Arc::clone(&stream);
            let thread = Builder::new().name("s3".to_owned()).spawn(move || {
                // Errors are ignored, because tests kill clients in the middle of requests.
                let _ = shared.serve(&served);
                shared.state.lock().connections.remove(&id);
            });
            if thread.is_ok() {
                state.connections.insert(id, stream);
            }
        }
    }

    /// Gets the request's action from the rule, and performs any delay or hang.
    fn choose_action_and_wait(&self, request: &Request) -> Action {
        let mut state = self.state.lock();
        *state.counts.requests.entry(request.method).or_default() += 1;
        let rule = state.rule.clone();
        let version = state.rule_version;
        drop(state);
        let action = rule.map_or(Action::Serve, |rule| rule(request));
        match action {
            Action::Delay(time) => std::thread::sleep(time),
            Action::Hang => {
                let mut state = self.state.lock();
                self.rule_changed.wait_while(&mut state, |state| state.rule_version == version);
            }
            _ => {}
        }
        action
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        while let Some(http_request) = HttpRequest::read(&mut reader) {
            let action = self.choose_action_and_wait(&http_request.request);
            let Response { status, headers, body } = match action {
                Action::Status(status) => Response::error(status),
                Action::DemandChecksum => Response::xml(400, "Error", MISSING_CHECKSUM_ERROR),
                _ => self.state.lock().apply(&http_request),
            };
            if action == Action::LoseResponse {
                break;
            }
            let length = body.len();
            let head = format!("HTTP/1.1 {status} S3\r\ncontent-length: {length}\r\n{headers}\r\n");
            stream.write_all(head.as_bytes())?;
            match (http_request.request.method, action) {
                ("HEAD", _) => {}
                ("GET", Action::Truncate) => return stream.write_all(&body[..length / 2]),
                ("GET", Action::FlipBit) if length > 0 => {
                    let mut corrupted = body.to_vec();
                    let bit = crc32c::crc32c(&body) as usize % (length * 8);
                    corrupted[bit / 8] ^= 1 << (bit % 8);
                    stream.write_all(&corrupted)?;
                }
                _ => stream.write_all(&body)?,
            }
        }
        Ok(())
    }
}

/// A whole request.
struct HttpRequest {
    request: Request,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Bytes,
}

impl HttpRequest {
    /// `None` at the end of the stream, or for a request that this server does not know.
    fn read(reader: &mut impl BufRead) -> Option<Self> {
        let mut lines = reader.take(HEAD_BYTES_MAX).lines();
        let first = lines.next()?.ok()?;
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = lines.next()?.ok()?.split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let length = headers.get("content-length").map_or(Some(0), |text| text.parse().ok());
        let mut body = vec![0; length.filter(|length| *length <= BODY_BYTES_MAX)?];
        reader.read_exact(&mut body).ok()?;

        let mut words = first.split(' ');
        let verb = words.next()?;
        let target = words.next()?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query: BTreeMap<_, _> =
            url::form_urlencoded::parse(query.as_bytes()).into_owned().collect_tree();
        let key = path.splitn(3, '/').nth(2).unwrap_or_default();
        let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy().into_owned();
        let (method, key) = match verb {
            "GET" if key.is_empty() => ("LIST", query.get("prefix").cloned().unwrap_or_default()),
            "POST" if query.contains_key("delete") => ("DELETE", bulk_delete_keys(&body).next()?),
            _ => {
                (["GET", "HEAD", "PUT", "DELETE"].into_iter().find(|method| *method == verb)?, key)
            }
        };
        let credential =
            headers.get("authorization").and_then(|text| text.split_once("Credential="));
        let access_key = credential.unwrap_or_default().1.split('/').next()?.to_owned();
        let has_checksum = headers.keys().any(|name| name.starts_with("x-amz-checksum-"));
        let request = Request { method, key, access_key, has_checksum, is_bulk: verb == "POST" };
        Some(Self { request, query, headers, body: body.into() })
    }
}

/// The keys of a bulk delete. They are not unescaped, because no key that tiered storage uses needs
/// escaping in XML.
fn bulk_delete_keys(body: &[u8]) -> impl Iterator<Item = String> {
    let parts = str::from_utf8(body).unwrap_or_default().split("<Key>");
    parts.filter_map(|part| Some(part.split_once("</Key>")?.0.to_owned()))
}

struct Response {
    status: u16,
    headers: String,
    body: Bytes,
}

impl Response {
    fn xml(status: u16, root: &str, content: &str) -> Self {
        Self { status, headers: String::new(), body: format!("<{root}>{content}</{root}>").into() }
    }

    fn error(status: u16) -> Self {
        let code = match status {
            403 => "AccessDenied",
            404 => "NoSuchKey",
            416 => "InvalidRange",
            501 => "NotImplemented",
            503 => "SlowDown",
            _ => "InternalError",
        };
        let content = format!("<Code>{code}</Code><Message>status {status}</Message>");
        Self::xml(status, "Error", &content)
    }
}

fn etag_header(object: &[u8]) -> String {
    format!("etag: \"{:08x}\"\r\n", crc32c::crc32c(object))
}

impl State {
    fn apply(&mut self, http_request: &HttpRequest) -> Response {
        let key = &http_request.request.key;
        match http_request.request.method {
            "PUT" if http_request.headers.keys().any(|name| name.starts_with("if-")) => {
                Response::error(501)
            }
            "PUT" => {
                self.counts.uploaded_bytes += http_request.body.len() as u64;
                self.objects.insert(key.clone(), http_request.body.clone());
                Response {
                    status: 200,
                    headers: etag_header(&http_request.body),
                    body: Bytes::new(),
                }
            }
            "DELETE" => {
                let mut content = String::new();
                for key in bulk_delete_keys(&http_request.body).skip(1).chain([key.clone()]) {
                    self.objects.remove(&key);
                    content += &format!("<Deleted><Key>{key}</Key></Deleted>");
                }
                Response::xml(200, "DeleteResult", &content)
            }
            "LIST" => self.list(key, &http_request.query),
            _ => self.get(http_request),
        }
    }

    fn get(&mut self, http_request: &HttpRequest) -> Response {
        let Some(object) = self.objects.get(&http_request.request.key) else {
            return Response::error(404);
        };
        let mut response =
            Response { status: 200, headers: etag_header(object), body: object.clone() };
        response.headers += "last-modified: Thu, 01 Jan 1970 00:00:00 GMT\r\n";
        let range = http_request.headers.get("range");
        if let Some((first, last)) =
            range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        {
            let size = object.len();
            let end = last.parse().map_or(size, |last: usize| size.min(last.saturating_add(1)));
            let Some(start) = first.parse().ok().filter(|start: &usize| *start < end) else {
                return Response::error(416);
            };
            response.status = 206;
            response.headers += &format!("content-range: bytes {start}-{}/{size}\r\n", end - 1);
            response.body = object.slice(start..end);
        }
        if http_request.request.method == "GET" {
            self.counts.downloaded_bytes += response.body.len() as u64;
        }
        response
    }

    fn list(&self, prefix: &str, query: &BTreeMap<String, String>) -> Response {
        let after = query.get("continuation-token").or(query.get("start-after"));
        // A name with a size is an object, and one without is a common prefix.
        let entries = self.objects.iter().filter_map(|(key, object)| {
            let rest = key.strip_prefix(prefix)?;
            let prefix_end = query
                .get("delimiter")
                .and_then(|delimiter| Some(rest.find(delimiter)? + delimiter.len()));
            let whole = (key.as_str(), Some(object.len()));
            Some(prefix_end.map_or(whole, |prefix_end| (&key[..prefix.len() + prefix_end], None)))
        });
        let entries: BTreeSet<_> = entries
            .filter(|(name, _)| after.is_none_or(|after| *name > after.as_str()))
            .collect_tree();
        let mut content = String::new();
        for (name, size) in entries.iter().take(PAGE_KEYS) {
            content += &match size {
                Some(size) => format!(
                    "<Contents><Key>{name}</Key><Size>{size}</Size>\
                     <LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                ),
                None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            };
        }
        if let Some((last, _)) = entries.iter().nth(PAGE_KEYS - 1) {
            content += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        Response::xml(200, "ListBucketResult", &content)
    }
}
