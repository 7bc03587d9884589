//! What the kernel knows about a socket's outgoing bytes.

pub(super) use system::{is_broken, unsent_bytes};

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "neither std nor rustix has `SIOCOUTQNSD`")]
mod system {
    use std::os::fd::RawFd;

    const SIOCOUTQNSD: libc::Ioctl = 0x894B;

    /// The bytes that were written and not yet sent. A reset leaves the number as it was.
    pub(in crate::http) fn unsent_bytes(socket: RawFd) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: this request writes one `int`, and nothing if it fails.
        unsafe { libc::ioctl(socket, SIOCOUTQNSD, &raw mut bytes) };
        usize::try_from(bytes).unwrap_or(0)
    }

    pub(in crate::http) fn is_broken(socket: RawFd) -> bool {
        let mut entry = libc::pollfd { fd: socket, events: 0, revents: 0 };
        // SAFETY: the list has one entry, and the call does not wait.
        unsafe { libc::poll(&raw mut entry, 1, 0) };
        entry.revents & libc::POLLHUP != 0
    }
}

/// Elsewhere, a response counts as delivered once the kernel has it.
#[cfg(not(target_os = "linux"))]
mod system {
    use std::os::fd::RawFd;

    pub(in crate::http) fn unsent_bytes(_: RawFd) -> usize {
        0
    }

    pub(in crate::http) fn is_broken(_: RawFd) -> bool {
        false
    }
}
