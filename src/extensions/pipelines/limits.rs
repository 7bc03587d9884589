//! The size and time limits of pipelines and their connectors.

use purlin_client_core::limits::CLIENT_RESPONSE_BYTES_MAX;
use purlin_settings::limits::FETCH_BYTES_MAX;
pub(crate) mod connect;
pub(crate) mod postgres;

const _: () = assert!(FETCH_BYTES_MAX < CLIENT_RESPONSE_BYTES_MAX);
