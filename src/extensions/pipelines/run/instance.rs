//! Chooses the name of an instance (one process that runs a pipeline), so that it is the same after
//! a restart. The name is part of the instance's transactional id and group member id.
//!
//! A restarted instance then aborts its predecessor's transaction and takes over its partitions at
//! once, without waiting for their timeouts.

use crate::error::Error;
use crate::names::is_name_char;
use purlin_base::env::{lock, platform};
use std::io;
use std::os::fd::OwnedFd;

/// The most instances of one pipeline on one host.
const INSTANCES_PER_HOST_MAX: usize = 1_000;

pub(super) struct Instance {
    pub(super) name: String,
    /// Reserves the name's number on this host while the process lives.
    _lock: Option<OwnedFd>,
}

impl Instance {
    /// Takes the `given` name, or the host's name with the lowest number that is free on this host.
    pub(super) fn claim(pipeline: &str, given: Option<&str>) -> Result<Self, Error> {
        if let Some(name) = given {
            return Ok(Self { name: name.to_owned(), _lock: None });
        }
        Self::claim_number(pipeline).map_err(|error| {
            Error::Fatal(format!("cannot choose an instance name: {error}; pass --instance NAME"))
        })
    }

    /// Locks the lowest instance number that no process of this pipeline holds on this host.
    fn claim_number(pipeline: &str) -> io::Result<Self> {
        let host = platform::host_name();
        let host: String = host.chars().filter(|character| is_name_char(*character)).collect();
        let hash = crc32c::crc32c(pipeline.as_bytes());
        for number in 1..=INSTANCES_PER_HOST_MAX {
            if let Some(lock) = lock::hold_name(&format!("purlin-connect-{hash}-{number}"))? {
                return Ok(Self { name: format!("{host}-{number}"), _lock: Some(lock) });
            }
        }
        Err(io::Error::other("too many instances run on this host"))
    }
}
