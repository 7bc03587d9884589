//! Tunnels against slow readers, and against peers that break the protocol.

use super::*;
use purlin_base::env::rng::Seeded;
use tokio::net::{TcpListener, TcpStream};

/// A socket to a serving tunnel, and the pipes that the tunnel accepts.
async fn serving() -> (TcpStream, mpsc::Receiver<Pipe>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let near = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("open");
    let (far, _) = listener.accept().await.expect("a caller");
    let (pipes, accepted) = mpsc::channel(8);
    spawn::spawn("tunnel", async move {
        let (tunnel, outbox) = Tunnel::new(CloseSignal::default());
        tunnel.run(Box::new(far), outbox, Some(&|_, pipe| drop(pipes.try_send(pipe)))).await;
    });
    (near, accepted)
}

#[tokio::test]
async fn a_stalled_stream_holds_up_no_other_and_loses_nothing() {
    let (socket, mut accepted) = serving().await;
    let (tunnel, outbox) = Tunnel::new(CloseSignal::default());
    let own = Arc::clone(&tunnel);
    spawn::spawn("tunnel", async move { own.run(Box::new(socket), outbox, None).await });
    let sent = Bytes::from(b"0123456".repeat(WINDOW_BYTES / 2));
    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut pipe = tunnel.open(Bytes::new()).await.expect("open");
        let sent = sent.clone();
        let writing = spawn::spawn("writer", async move { pipe.writer.write_all(&sent).await });
        streams.push((writing, accepted.recv().await.expect("accepted")));
    }
    while let Some((writing, mut pipe)) = streams.pop() {
        assert!(!writing.is_finished(), "it waits for its reader");
        let mut received = Vec::new();
        pipe.reader.read_to_end(&mut received).await.expect("readable");
        assert!(received == sent);
    }
}

#[tokio::test]
async fn a_peer_that_violates_the_protocol_loses_its_tunnel() {
    let frame = |kind: u8, length: usize| {
        [&[kind; 1][..], &[1; 8], &(length as u32).to_be_bytes(), &vec![0; length]].concat()
    };
    let most = Pipe::CHUNK_BYTES_MAX;
    let faults = [frame(OPEN, 0), frame(CREDIT, 0), frame(DATA, 0), frame(9, 0)];
    for fault in faults.into_iter().chain([frame(DATA, most + 1), frame(DATA, most).repeat(9)]) {
        let (mut socket, mut accepted) = serving().await;
        let _ = socket.write_all(&[frame(OPEN, 0), fault, frame(CLOSE, 0)].concat()).await;
        let _ = socket.write_all(&frame(OPEN, 0)).await;
        let _unread = accepted.recv().await.expect("the first stream");
        assert!(accepted.recv().await.is_none());
    }
}

const FUZZ_SEEDS: u64 = 300;

impl crate::tls::Io for tokio::io::DuplexStream {
    fn tcp(&mut self) -> &mut TcpStream {
        unreachable!("a tunnel only reads and writes")
    }
}

fn encoded(kind: u8, stream: u64, bytes: &[u8]) -> Vec<u8> {
    [&[kind; 1][..], &stream.to_be_bytes(), &(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn noise(dice: &mut Seeded, length_max: u64) -> Vec<u8> {
    (0..=dice.below(length_max)).map(|_| dice.next_u64() as u8).collect()
}

/// Frames that keep to the protocol, and what each of their streams carries.
fn valid_frames(dice: &mut Seeded) -> (Vec<u8>, Vec<Vec<u8>>) {
    let mut wire = encoded(OPEN, 0, &[]);
    let mut carried = vec![Vec::new()];
    for _ in 0..dice.below(30) {
        let count = carried.len() as u64;
        let bytes = noise(dice, 40);
        wire.extend(match dice.below(8) {
            0 => {
                carried.push(Vec::new());
                encoded(OPEN, count, &bytes)
            }
            1 => encoded(PING, 0, &[]),
            // Late frames of a stream that is gone.
            kind @ 2..=4 => encoded(kind as u8, u64::MAX, &bytes),
            _ => {
                let stream = dice.below(count);
                carried[stream as usize].extend_from_slice(&bytes);
                encoded(DATA, stream, &bytes)
            }
        });
    }
    (wire, carried)
}

/// Frames in any order, with flipped bits, and cut anywhere.
fn corrupt_frames(dice: &mut Seeded) -> Vec<u8> {
    let mut wire = Vec::new();
    for _ in 0..20 {
        let mut frame = encoded(1 + dice.below(5) as u8, dice.below(8), &noise(dice, 30)[1..]);
        if dice.chance(15) {
            frame[dice.below(HEADER_BYTES as u64) as usize] ^= 1 << dice.below(8);
        }
        wire.extend(frame);
    }
    wire.truncate(dice.below(wire.len() as u64) as usize);
    wire
}

async fn fuzz(seed: u64) {
    let dice = &mut Seeded::new(seed);
    // A small buffer splits the frames.
    let (mut near, far) = tokio::io::duplex(1 + dice.below(200) as usize);
    let (tunnel, outbox) = Tunnel::new(CloseSignal::default());
    let (pipes, mut accepted) = mpsc::channel(64);
    let accept = |opening: Bytes, pipe: Pipe| {
        assert!(crate::tunnel::decode(opening).is_none(), "seed {seed}: noise is a caller");
        drop(pipes.try_send(pipe));
    };
    let peer = async {
        let (wire, carried) = valid_frames(dice);
        let mut open = Vec::new();
        near.write_all(&wire).await.expect("valid frames keep the tunnel open");
        for sent in carried {
            let mut pipe = accepted.recv().await.expect("accepted");
            let mut got = vec![0; sent.len()];
            pipe.reader.read_exact(&mut got).await.expect("readable");
            assert_eq!(got, sent, "seed {seed}");
            open.push(pipe);
        }
        let _ = near.write_all(&corrupt_frames(dice)).await;
        drop(near);
        open
    };
    let ((), mut open) = tokio::join!(tunnel.run(Box::new(far), outbox, Some(&accept)), peer);
    open.extend(std::iter::from_fn(|| accepted.try_recv().ok()));
    for mut pipe in open {
        while pipe.reader.receive().await.is_some() {}
    }
    while Arc::strong_count(&tunnel) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(tunnel.streams.lock().is_empty(), "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn random_frames_arrive_whole_and_damaged_ones_leave_nothing_behind() {
    for seed in 0..FUZZ_SEEDS {
        // The clock is paused, so only a hang takes this long.
        assert!(tokio::time::timeout(PING_INTERVAL, fuzz(seed)).await.is_ok(), "seed {seed} hangs");
    }
}
