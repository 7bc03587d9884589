//! The live view of `purlin top`, on a pseudo-terminal.

use super::{HOSTILE_ID, HOSTILE_ID_SHOWN, batch, client_of, write};
use crate::common::cluster::Cluster;
use crate::common::commands::purlin_at;
use crate::common::send_signal;
use crate::common::shell::Guard;
use crate::common::wait::{LIMIT, Wait, eventually};
use rustix::process::Signal;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::process::CommandExt as _;

const LEAVE_ALTERNATE_SCREEN: &str = "\u{1b}[?1049l";
const SHOW_CURSOR: &str = "\u{1b}[?25h";

/// `purlin top` with a terminal of its own.
struct Top {
    process: Guard,
    master: File,
    slave: File,
    /// What it has written since the last key.
    shown: Vec<u8>,
}

impl Top {
    fn start(bootstrap: &str) -> Self {
        let mut master = 0;
        let mut slave = 0;
        let size = libc::winsize { ws_row: 24, ws_col: 200, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: openpty fills in two new descriptors, which are owned from here on.
        let (master, slave) = unsafe {
            let name = std::ptr::null_mut();
            let opened =
                libc::openpty(&raw mut master, &raw mut slave, name, std::ptr::null(), &size);
            assert_eq!(opened, 0);
            (File::from_raw_fd(master), File::from_raw_fd(slave))
        };
        rustix::fs::fcntl_setfl(&master, rustix::fs::OFlags::NONBLOCK).unwrap();
        let mut command = purlin_at(bootstrap, &["top", "--last", "5m"]);
        let handle = || slave.try_clone().unwrap();
        command.env("TERM", "xterm").stdin(handle()).stdout(handle()).stderr(handle());
        // SAFETY: both calls are plain system calls. They give the child this controlling terminal.
        unsafe {
            command.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        Self { process: Guard(command.spawn().unwrap()), master, slave, shown: Vec::new() }
    }

    fn read(&mut self) -> String {
        // The read ends with an error once nothing more is there.
        let _ = self.master.read_to_end(&mut self.shown);
        String::from_utf8_lossy(&self.shown).into_owned()
    }

    #[track_caller]
    fn wait_for(&mut self, text: &str) {
        let shown = Wait::up_to(LIMIT).last(|| self.read(), |shown| shown.contains(text));
        assert!(shown.contains(text), "no {text:?} in {shown:?}");
        assert!(!shown.contains(HOSTILE_ID), "{shown:?}");
    }

    fn press(&mut self, keys: &str) {
        self.shown.clear();
        self.master.write_all(keys.as_bytes()).unwrap();
    }

    fn resize(&mut self, columns: u16, rows: u16) {
        self.shown.clear();
        let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the request reads one `winsize`.
        assert_eq!(unsafe { libc::ioctl(self.master.as_raw_fd(), libc::TIOCSWINSZ, &size) }, 0);
    }

    fn echoes(&self) -> bool {
        // SAFETY: a `termios` is plain numbers, which tcgetattr fills in.
        unsafe {
            let mut modes: libc::termios = std::mem::zeroed();
            assert_eq!(libc::tcgetattr(self.slave.as_raw_fd(), &raw mut modes), 0);
            modes.c_lflag & libc::ECHO != 0
        }
    }

    /// Waits for an exit with 0 that leaves the terminal as it was, and returns the last output.
    fn assert_restores(mut self) -> String {
        let status = eventually("the exit", || {
            self.read();
            self.process.0.try_wait().unwrap()
        });
        self.wait_for(LEAVE_ALTERNATE_SCREEN);
        let shown = self.read();
        assert!(status.success() && shown.contains(SHOW_CURSOR), "{status}: {shown:?}");
        assert!(self.echoes());
        shown
    }
}

#[test]
fn the_live_view_follows_its_keys_and_restores_the_terminal() {
    let cluster = Cluster::start(1);
    cluster.create_topic("orders", 1, 1, &[]);
    let mut client = client_of(&cluster, "orders", 0, HOSTILE_ID);
    write(&mut client, &batch("orders", 0, 100, |_| None));

    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let mut top = Top::start(&cluster.bootstrap());
        top.wait_for("orders");
        assert!(!top.echoes());
        send_signal(top.process.0.id(), signal);
        top.assert_restores();
    }

    let mut top = Top::start(&cluster.bootstrap());
    top.wait_for("orders");
    top.press("c");
    top.wait_for(HOSTILE_ID_SHOWN);
    top.press("\r");
    top.wait_for("producer_byte_rate=");
    top.resize(30, 4);
    top.wait_for("clients");
    top.resize(200, 24);
    top.wait_for("ERRORS/S");

    // The keys work while the only node hangs.
    cluster.nodes()[0].signal(Signal::STOP);
    top.press("g");
    top.wait_for("waiting");
    top.press("q");
    let shown = top.assert_restores();
    let (_, afterwards) = shown.rsplit_once(LEAVE_ALTERNATE_SCREEN).unwrap();
    assert!(afterwards.contains("purlin quota set --user ANONYMOUS"), "{afterwards:?}");
}
