//! Holds the parsed records of one HTTP write, limits their number and size, and reserves memory
//! for them.

use crate::{Error, Memory};
use bytes::Bytes;
use purlin_base::env::budget::Lease;
use purlin_client_core::ProducerRecord;
use std::sync::Arc;

/// The most bytes of encoded records in one request. Parameters and a schema's defaults can make
/// records much larger than their body.
const RECORDS_BYTES_MAX: usize = 24 * 1024 * 1024;

/// The memory for a record's entries in the lists of a write, and in the response.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Smaller requests reserve no memory, because each connection has reserved this much.
const UNRESERVED_BYTES_MAX: usize = 8 * 1024;

/// The parsed records of one write.
pub(crate) struct Records {
    list: Vec<ProducerRecord>,
    /// The approximate memory that the records in `list` point to.
    memory_bytes: usize,
    /// Keeps the request body's memory reserved while the records exist, even if the client has
    /// gone.
    _body: Bytes,
    reservation: RecordsReservation,
}

/// The memory reserved for parsed records. After the write, it is reused for the response.
#[derive(Clone, Default)]
pub(crate) struct RecordsReservation(Option<Arc<Lease>>);

impl RecordsReservation {
    /// Converts `response` to bytes that keep their part of the reservation until they are dropped.
    pub(crate) fn attach(self, response: String) -> Bytes {
        let Some(mut lease) = self.0.and_then(Arc::into_inner) else { return response.into() };
        lease.shrink_to(response.len());
        lease.attach(response.into())
    }
}

impl Records {
    pub(crate) const COUNT_MAX: usize = 100_000;

    /// The most bytes of one record's headers as JSON. Parsing takes many times that.
    pub(crate) const HEADERS_BYTES_MAX: usize = 128 * 1024;

    pub(crate) fn new(body: Bytes) -> Self {
        Self {
            list: Vec::new(),
            memory_bytes: 0,
            _body: body,
            reservation: RecordsReservation::default(),
        }
    }

    /// The approximate memory that a record points to.
    pub(super) fn memory_bytes(record: &ProducerRecord) -> usize {
        record.bytes_max() + size_of_val(&*record.headers)
    }

    /// Reserves memory for `count` records that hold `bytes` beside the body.
    pub(crate) async fn reserve(
        &mut self,
        memory: &Memory,
        count: usize,
        bytes: usize,
    ) -> Result<(), Error> {
        if count > Self::COUNT_MAX {
            return Err(Error::too_large(format!(
                "the request has more than {} records",
                Self::COUNT_MAX
            )));
        }
        let bytes = bytes.min(RECORDS_BYTES_MAX) + count * RECORD_OVERHEAD_BYTES;
        if bytes > UNRESERVED_BYTES_MAX {
            // The memory comes from the pool for responses, not from the pool for request bodies.
            // Otherwise two requests could each hold memory for their body, and deadlock while
            // waiting for more from the same pool.
            self.reservation = RecordsReservation(Some(Arc::new(memory.for_records(bytes).await?)));
        }
        self.list.reserve_exact(count);
        Ok(())
    }

    pub(crate) fn push(&mut self, record: ProducerRecord) -> Result<(), Error> {
        self.memory_bytes += Self::memory_bytes(&record);
        if self.memory_bytes > RECORDS_BYTES_MAX {
            return Err(Error::too_large(format!(
                "the encoded records have more than {RECORDS_BYTES_MAX} bytes"
            )));
        }
        self.list.push(record);
        Ok(())
    }

    pub(crate) fn clear(&mut self) {
        self.list.clear();
        self.memory_bytes = 0;
    }

    pub(crate) fn reservation(&self) -> RecordsReservation {
        self.reservation.clone()
    }

    pub(super) fn list(&self) -> &[ProducerRecord] {
        &self.list
    }

    pub(super) fn bytes(&self) -> usize {
        self.memory_bytes
    }
}
