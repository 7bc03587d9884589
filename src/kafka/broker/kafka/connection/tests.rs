//! Tests of the connection, over real sockets, with a service that does what the request says.

use super::*;
use crate::kafka::frame::FrameOptions;
use crate::kafka::request_admission::RequestAdmission;
use purlin_base::env::{shutdown, spawn};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// The third byte of a request (after an API key) says what to do with it.
#[derive(Debug, Default)]
struct Script {
    /// Releases the responses that wait.
    release: Notify,
    /// Requests handled.
    handled: AtomicUsize,
    /// Bytes of each large response.
    large_bytes: usize,
}

struct Scripted(Arc<Script>);

impl Service for Scripted {
    async fn call(&self, frame: Bytes) -> Outcome {
        let script = Arc::clone(&self.0);
        script.handled.fetch_add(1, Ordering::SeqCst);
        let response =
            |bytes: Bytes| ResponseFrame { chunks: vec![bytes], ..ResponseFrame::default() };
        match frame[2] {
            b'a' => Outcome::ResponseFrame(response(frame.slice(3..))),
            b'l' => Outcome::Later(
                async move {
                    script.release.notified().await;
                    response(frame.slice(3..))
                }
                .boxed(),
            ),
            b's' => {
                let sole = frame.try_into_mut().is_ok();
                Outcome::ResponseFrame(response(Bytes::from(vec![u8::from(sole)])))
            }
            b'n' => Outcome::Nothing,
            b'b' => Outcome::ResponseFrame(response(Bytes::from(vec![7; script.large_bytes]))),
            b'w' => {
                script.release.notified().await;
                Outcome::ResponseFrame(response(frame.slice(3..)))
            }
            _ => Outcome::Close("as asked".to_owned()),
        }
    }
}

struct Setup {
    client: TcpStream,
    script: Arc<Script>,
    budget: Budget,
    /// Ends when the connection ended.
    ended: tokio::task::JoinHandle<Option<()>>,
    trigger: shutdown::Trigger,
}

async fn setup(script: Script, frames: FrameOptions) -> Setup {
    let budget = Budget::new(limits::REQUEST_BYTES_IN_FLIGHT_MAX);
    let request_admission = RequestAdmission::within(limits::REQUEST_BYTES_IN_FLIGHT_MAX);
    setup_sharing(script, frames, (budget, request_admission)).await
}

async fn setup_sharing(
    script: Script,
    frames: FrameOptions,
    (budget, request_admission): (Budget, RequestAdmission),
) -> Setup {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let client = TcpStream::connect(address).await.expect("connects");
    let (socket, peer) = listener.accept().await.expect("accepts");
    let script = Arc::new(script);
    let (trigger, shutdown) = shutdown::channel();
    let options = ConnectionOptions {
        pools: Arc::new(Pools { requests: budget.clone(), request_admission, ..Pools::default() }),
        frames,
        write_stall_max: Duration::from_millis(300),
    };
    let service = Scripted(Arc::clone(&script));
    let ended = spawn::spawn("test", async move {
        run(Stream::Plain(socket), peer, &options, &service, shutdown).await;
    });
    Setup { client, script, budget, ended, trigger }
}

fn patient() -> FrameOptions {
    let long = Duration::from_secs(60);
    FrameOptions {
        bytes_max: purlin_base::limits::REQUEST_BYTES_MAX,
        idle_max: long,
        stall_max: long,
    }
}

/// A frame for [`Scripted`], with the API key of Produce.
fn frame(what: u8, payload: &[u8]) -> Vec<u8> {
    let length = i32::try_from(payload.len() + 3).expect("short");
    [&length.to_be_bytes()[..], &[0, 0, what], payload].concat()
}

async fn read_exact(client: &mut TcpStream, bytes: usize) -> Vec<u8> {
    let mut buffer = vec![0; bytes];
    client.read_exact(&mut buffer).await.expect("an answer");
    buffer
}

async fn read_to_end(client: &mut TcpStream) -> Vec<u8> {
    let mut buffer = Vec::new();
    // A reset is an end too: the peer closed with bytes of ours unread.
    let _ = client.read_to_end(&mut buffer).await;
    buffer
}

#[tokio::test]
async fn trap_1_framing_concurrent_handling_answers_in_request_order() {
    let mut setup = setup(Script::default(), patient()).await;
    let requests =
        [frame(b'l', b"1"), frame(b'a', b"2"), frame(b'l', b"3"), frame(b'a', b"4")].concat();
    setup.client.write_all(&requests).await.expect("sent");
    // All four are handled while the first still waits for its commit.
    while setup.script.handled.load(Ordering::SeqCst) < 4 {
        tokio::task::yield_now().await;
    }
    setup.script.release.notify_one();
    assert_eq!(read_exact(&mut setup.client, 2).await, b"12");
    setup.script.release.notify_one();
    assert_eq!(read_exact(&mut setup.client, 2).await, b"34");
}

#[tokio::test]
async fn trap_1_framing_acks_0_leaves_no_hole() {
    let mut setup = setup(Script::default(), patient()).await;
    let requests = [frame(b'l', b"1"), frame(b'n', b""), frame(b'a', b"2"), frame(b'n', b"")];
    setup.client.write_all(&requests.concat()).await.expect("sent");
    setup.script.release.notify_one();
    assert_eq!(read_exact(&mut setup.client, 2).await, b"12");
}

#[tokio::test]
async fn a_close_still_writes_the_answers_that_are_owed() {
    let mut setup = setup(Script::default(), patient()).await;
    let requests = [frame(b'l', b"1"), frame(b'x', b""), frame(b'a', b"never")].concat();
    setup.client.write_all(&requests).await.expect("sent");
    setup.script.release.notify_one();
    assert_eq!(read_to_end(&mut setup.client).await, b"1");
}

#[tokio::test]
async fn a_request_that_comes_in_pieces_is_read_whole() {
    let mut setup = setup(Script::default(), patient()).await;
    let payload: Vec<u8> = (0..3_000_000u32).map(|i| (i % 251) as u8).collect();
    let bytes = frame(b'a', &payload);
    let (mut reader, mut writer) = setup.client.split();
    let send = async {
        for piece in [&bytes[..1], &bytes[1..5], &bytes[5..7], &bytes[7..40_000], &bytes[40_000..]]
        {
            writer.write_all(piece).await.expect("sent");
            writer.flush().await.expect("sent");
            tokio::task::yield_now().await;
        }
    };
    let mut response = vec![0; payload.len()];
    let receive = async { reader.read_exact(&mut response).await.expect("an answer") };
    tokio::join!(send, receive);
    assert!(response == payload, "the payload came back changed");
}

#[tokio::test]
async fn a_large_frame_is_alone_in_its_memory_even_when_the_next_one_is_there() {
    let mut setup = setup(Script::default(), patient()).await;
    let large = vec![1; 1_000_000];
    let requests = [frame(b's', &large), frame(b's', &large), frame(b'a', b"x")].concat();
    setup.client.write_all(&requests).await.expect("sent");
    assert_eq!(read_exact(&mut setup.client, 3).await, b"\x01\x01x");
}

#[tokio::test]
async fn hostile_lengths_close_the_connection_without_memory() {
    for length in [i32::MAX, -1, i32::MIN, 0, 1, 100 * 1024 * 1024 + 1] {
        let mut setup = setup(Script::default(), patient()).await;
        let start = [&length.to_be_bytes()[..], &[0, 0, b'a', 0]].concat();
        setup.client.write_all(&start).await.expect("sent");
        assert_eq!(read_to_end(&mut setup.client).await, b"", "length {length}");
        assert_eq!(setup.script.handled.load(Ordering::SeqCst), 0);
        assert_eq!(setup.budget.left(), limits::REQUEST_BYTES_IN_FLIGHT_MAX);
    }
}

#[tokio::test]
async fn only_produce_may_be_large() {
    let mut setup = setup(Script::default(), patient()).await;
    let length = i32::try_from(limits::CONTROL_REQUEST_BYTES_MAX + 1).expect("fits");
    // API key 3: Metadata.
    let start = [&length.to_be_bytes()[..], &[0, 3, b'a', 0]].concat();
    setup.client.write_all(&start).await.expect("sent");
    assert_eq!(read_to_end(&mut setup.client).await, b"");
}

#[tokio::test]
async fn an_announced_frame_costs_nothing_until_its_bytes_come() {
    let mut setup = setup(Script::default(), patient()).await;
    let length = i32::try_from(purlin_base::limits::REQUEST_BYTES_MAX).expect("fits");
    let start = [&length.to_be_bytes()[..], &[0, 0, b'a', 0]].concat();
    setup.client.write_all(&start).await.expect("sent");
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(setup.budget.left(), limits::REQUEST_BYTES_IN_FLIGHT_MAX);
    drop(setup.client);
    setup.ended.await.expect("no panic").expect("no panic");
}

#[tokio::test]
async fn half_frames_and_slow_frames_are_given_up() {
    let quick = FrameOptions { stall_max: Duration::from_millis(50), ..patient() };
    for sent in [&b"\0"[..], b"\0\0\0", b"\0\0\0\x10\0\0a", b"\0\0\x80\0\0\0a"] {
        let mut setup = setup(Script::default(), quick).await;
        setup.client.write_all(sent).await.expect("sent");
        assert_eq!(read_to_end(&mut setup.client).await, b"", "{sent:?}");
    }
    // One byte at a time, each well within the stall, does not help.
    let mut setup = setup(Script::default(), quick).await;
    setup.client.set_nodelay(true).expect("set");
    let bytes = frame(b'a', &[1; 1000]);
    for byte in bytes.chunks(1) {
        if setup.client.write_all(byte).await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(read_to_end(&mut setup.client).await, b"");
    assert_eq!(setup.script.handled.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let quick = FrameOptions { idle_max: Duration::from_millis(50), ..patient() };
    let mut setup = setup(Script::default(), quick).await;
    setup.client.write_all(&frame(b'a', b"1")).await.expect("sent");
    assert_eq!(read_to_end(&mut setup.client).await, b"1");
}

#[tokio::test]
async fn a_slow_reader_is_read_from_no_more_and_then_closed() {
    let script = Script { large_bytes: 8 * 1024 * 1024, ..Script::default() };
    let mut setup = setup(script, patient()).await;
    let requests = frame(b'b', b"").repeat(200);
    setup.client.write_all(&requests).await.expect("sent");
    // It reads nothing: after a few responses no request is taken any more, then it is given up.
    setup.ended.await.expect("no panic").expect("no panic");
    let handled = setup.script.handled.load(Ordering::SeqCst);
    assert!((1..10).contains(&handled), "{handled} requests were handled for a reader that stands");
}

#[tokio::test]
async fn a_client_that_leaves_ends_its_wait() {
    let mut setup = setup(Script::default(), patient()).await;
    setup.client.write_all(&frame(b'w', b"1")).await.expect("sent");
    while setup.script.handled.load(Ordering::SeqCst) < 1 {
        tokio::task::yield_now().await;
    }
    drop(setup.client);
    setup.ended.await.expect("no panic").expect("no panic");
}

#[tokio::test]
async fn a_shutdown_writes_what_is_owed_and_ends() {
    let mut setup = setup(Script::default(), patient()).await;
    setup.client.write_all(&frame(b'l', b"1")).await.expect("sent");
    while setup.script.handled.load(Ordering::SeqCst) < 1 {
        tokio::task::yield_now().await;
    }
    setup.trigger.begin();
    setup.script.release.notify_one();
    assert_eq!(read_to_end(&mut setup.client).await, b"1");
    setup.ended.await.expect("no panic").expect("no panic");
}

const MIB: usize = 1024 * 1024;

/// Budgets for requests of up to 4 MiB, in the proportions of a node's.
fn small_budgets() -> (Budget, RequestAdmission) {
    (Budget::new(10 * MIB), RequestAdmission::new(5 * MIB, 4 * MIB))
}

fn largest_frame() -> Vec<u8> {
    frame(b's', &vec![1; 4 * MIB - 3])
}

#[test]
fn a_stalled_request_holds_only_what_it_has_sent() {
    let held = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let mut setup = setup(Script::default(), patient()).await;
            let start = [&(90 * MIB as u32).to_be_bytes()[..], &vec![0; MIB]].concat();
            setup.client.write_all(&start).await.expect("sent");
            let held = || limits::REQUEST_BYTES_IN_FLIGHT_MAX - setup.budget.left();
            while held() <= MIB {
                assert!(!setup.ended.is_finished());
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            held()
        })
    };
    assert_eq!(held(), MIB + limits::memory::FRAME_STEP_BYTES);
    assert!(purlin_base::types::mutant::Mutant::BudgetByAnnouncedLength.with(held) >= 90 * MIB);
}

#[tokio::test]
async fn stalled_requests_give_way_when_their_memory_is_needed() {
    let budgets = small_budgets();
    let request = largest_frame();
    let frames = FrameOptions { stall_max: Duration::from_secs(3_600), ..patient() };
    let mut stalled = Vec::new();
    for _ in 0..2 {
        let mut setup = setup_sharing(Script::default(), frames, budgets.clone()).await;
        setup.client.write_all(&request[..request.len() - 1]).await.expect("sent");
        stalled.push(setup);
    }
    while budgets.0.left() > 2 * MIB {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut other = setup_sharing(Script::default(), frames, budgets).await;
    for (request, evicts) in [(frame(b's', b""), false), (request, true)] {
        let served = async {
            other.client.write_all(&request).await.expect("sent");
            read_exact(&mut other.client, 1).await
        };
        timeout(Duration::from_secs(60), served).await.expect("served");
        assert_eq!(stalled.iter().any(|setup| setup.ended.is_finished()), evicts);
    }
}

#[tokio::test]
async fn requests_that_together_exceed_the_budget_all_complete() {
    let budgets = small_budgets();
    let request = largest_frame();
    let clients = (0..12).map(|_| async {
        let mut setup = setup_sharing(Script::default(), patient(), budgets.clone()).await;
        for piece in request.chunks(64 * 1024) {
            setup.client.write_all(piece).await.expect("sent");
            tokio::task::yield_now().await;
        }
        assert_eq!(read_exact(&mut setup.client, 1).await, [1]);
    });
    timeout(Duration::from_secs(60), futures::future::join_all(clients))
        .await
        .expect("no deadlock");
}

/// A frame for [`Scripted`], with the API key of Metadata.
fn estimated_frame(what: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = frame(what, payload);
    frame[5] = 3;
    frame
}

#[tokio::test]
async fn an_estimated_request_is_handled_once_earlier_responses_are_written() {
    let mut setup = setup(Script::default(), patient()).await;
    let requests = [frame(b'l', b"1"), estimated_frame(b'a', b"2")].concat();
    setup.client.write_all(&requests).await.expect("sent");
    while setup.script.handled.load(Ordering::SeqCst) < 1 {
        tokio::task::yield_now().await;
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(setup.script.handled.load(Ordering::SeqCst), 1);
    setup.script.release.notify_one();
    assert_eq!(read_exact(&mut setup.client, 2).await, b"12");
}

#[tokio::test]
async fn estimated_requests_that_wait_leave_the_budget_to_writes() {
    let budgets = small_budgets();
    let mut waiting = Vec::new();
    // Together they count as more than the whole budget.
    for _ in 0..50 {
        let mut setup = setup_sharing(Script::default(), patient(), budgets.clone()).await;
        setup.client.write_all(&estimated_frame(b'w', &[1; 30_000])).await.expect("sent");
        waiting.push(setup);
    }
    let mut producer = setup_sharing(Script::default(), patient(), budgets).await;
    producer.client.write_all(&largest_frame()).await.expect("sent");
    assert_eq!(read_exact(&mut producer.client, 1).await, [1]);
    assert!(waiting.iter().all(|setup| !setup.ended.is_finished()), "nobody had to yield");
}
