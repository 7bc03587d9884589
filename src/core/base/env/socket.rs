//! What the kernel knows about a TCP connection's outgoing bytes.

use super::platform::is_linux;
use std::os::fd::RawFd;

/// The bytes that were written to the socket and not yet sent. The number stays the same after the
/// connection is reset. On other systems than Linux it is 0, so there bytes count as sent once the
/// kernel has them.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux tells"))]
#[cfg_attr(
    target_os = "linux",
    expect(unsafe_code, reason = "neither std nor rustix has `SIOCOUTQNSD`")
)]
pub fn unsent_bytes(socket: RawFd) -> usize {
    match is_linux() {
        #[cfg(target_os = "linux")]
        true => {
            const SIOCOUTQNSD: libc::Ioctl = 0x894B;
            let mut bytes: libc::c_int = 0;
            // SAFETY: this request writes one `int`, and nothing if it fails.
            unsafe { libc::ioctl(socket, SIOCOUTQNSD, &raw mut bytes) };
            usize::try_from(bytes).unwrap_or(0)
        }
        _ => 0,
    }
}

/// Whether the connection has ended, so that unsent bytes will never be sent. It is always `false`
/// on other systems than Linux.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux tells"))]
#[cfg_attr(target_os = "linux", expect(unsafe_code, reason = "the caller has a raw descriptor"))]
pub fn is_broken(socket: RawFd) -> bool {
    match is_linux() {
        #[cfg(target_os = "linux")]
        true => {
            let mut entry = libc::pollfd { fd: socket, events: 0, revents: 0 };
            // SAFETY: the list has one entry, and the call does not wait.
            unsafe { libc::poll(&raw mut entry, 1, 0) };
            entry.revents & libc::POLLHUP != 0
        }
        _ => false,
    }
}
