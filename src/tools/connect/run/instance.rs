//! The name of an instance, which is the same after a restart.
//!
//! A restarted instance then aborts its predecessor's transaction and takes over its partitions at
//! once, without waiting for their timeouts.

use crate::connect::error::Error;
use crate::connect::pipeline::is_name_char;
use crate::limits::connect as limits;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

pub(super) struct Instance {
    pub(super) name: String,
    /// An abstract socket is a lock that needs no writable directory, and ends with the process.
    _lock: Option<UnixDatagram>,
}

impl Instance {
    /// The `given` name, or the host's name with the lowest number that is free on this host.
    pub(super) fn claim(pipeline: &str, given: Option<&str>) -> Result<Self, Error> {
        if let Some(name) = given {
            return Ok(Self { name: name.to_owned(), _lock: None });
        }
        Self::claim_number(pipeline).map_err(|error| {
            Error::Fatal(format!("cannot choose an instance name: {error}; pass --instance NAME"))
        })
    }

    fn claim_number(pipeline: &str) -> io::Result<Self> {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
        let host: String = host.chars().filter(|character| is_name_char(*character)).collect();
        let hash = crc32c::crc32c(pipeline.as_bytes());
        for number in 1..=limits::INSTANCES_PER_HOST_MAX {
            let address =
                SocketAddr::from_abstract_name(format!("purlin-connect-{hash}-{number}"))?;
            match UnixDatagram::bind_addr(&address) {
                Ok(lock) => {
                    return Ok(Self { name: format!("{host}-{number}"), _lock: Some(lock) });
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other("too many instances run on this host"))
    }
}
