//! Refuses request bodies that have a transfer coding other than `chunked`.
//!
//! hyper decodes only `chunked`. With another coding, such as gzip, a handler would mistake the
//! encoded bytes for the body.

use axum::http::{HeaderMap, header};

/// Fails, with the cause, if the body has a transfer coding that the server does not remove.
pub fn check_transfer_coding(headers: &HeaderMap) -> Result<(), &'static str> {
    let values = headers.get_all(header::TRANSFER_ENCODING).iter();
    let mut codings = values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"));
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(only), None) if only.eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err("the only supported Transfer-Encoding is chunked"),
    }
}
