//! After a promotion, the source's address is pointed at the target in the middle of a round.

use super::{SMALL, node};
use crate::common::mirror::Pair;
use crate::common::wait::eventually;
use crate::common::{Node, ports::Ports, scratch};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

const LIST_OFFSETS: [u8; 2] = 2_i16.to_be_bytes();

/// A relay to the first of two clusters. Once armed, it turns to the second at the next `ListOffsets`.
#[derive(Default)]
struct Switch {
    addresses: [String; 2],
    is_armed: AtomicBool,
    has_turned: AtomicBool,
    later_connections: AtomicUsize,
}

impl Switch {
    fn relay(&self, mut client: TcpStream) -> io::Result<()> {
        let is_later = self.has_turned.load(SeqCst);
        self.later_connections.fetch_add(is_later.into(), SeqCst);
        let mut broker = TcpStream::connect(&self.addresses[usize::from(is_later)])?;
        let (mut from, mut to) = (broker.try_clone()?, client.try_clone()?);
        std::thread::spawn(move || io::copy(&mut from, &mut to));
        let mut size = [0; 4];
        while client.read_exact(&mut size).is_ok() {
            let mut request = vec![0; u32::from_be_bytes(size) as usize];
            client.read_exact(&mut request)?;
            if self.is_armed.load(SeqCst) && request.starts_with(&LIST_OFFSETS) {
                self.has_turned.store(true, SeqCst);
            }
            if self.has_turned.load(SeqCst) != is_later {
                break;
            }
            broker.write_all(&[&size[..], &request].concat())?;
        }
        broker.shutdown(Shutdown::Both)
    }
}

/// Writes at the source would move arriving groups back to the fork, so that they repeat records.
#[test]
#[ignore = "tests/tier long"]
fn the_target_does_not_take_its_own_writes_for_the_sources() {
    let (ports, folder, target) = (Ports::reserve(), scratch("mirror-"), node(&[]));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let addresses = [ports.addresses("127.0.0.1")[0].clone(), target.bootstrap().to_owned()];
    let switch = Arc::new(Switch { addresses, ..Switch::default() });
    let shared = Arc::clone(&switch);
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let switch = Arc::clone(&shared);
            std::thread::spawn(move || switch.relay(client));
        }
    });
    let flags = [SMALL[0], "--advertise", &address].map(str::to_owned).into();
    let data = folder.path().join("data");
    let _source = Node::in_dir(&data).ports(ports).flags(flags).start(&["init"]);
    let pair = Pair::new(&address, target.bootstrap(), "t");
    pair.run("a topic create t -p 1; put a old; mirror; m promote; put b new");

    switch.is_armed.store(true, SeqCst);
    // The interrupted round reconnects at most twice, and each later one once.
    eventually("a later round", || (switch.later_connections.load(SeqCst) > 2).then_some(()));
    let said = pair.run("m describe");
    assert!(!said.contains("written after the promotion"), "{said}");
}
