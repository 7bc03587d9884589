//! Decides which web pages may use the HTTP port, and sets the CORS headers.
//!
//! Any web page can make its visitor's browser send requests to the port. The browser adds the
//! credentials that it has stored, and it may also reach a private port that needs no login. So the
//! port checks which page sent a request.

use crate::{Error, Response, no_content};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use purlin_http_server::hosts::ForeignHost;
use purlin_settings::broker::HTTP_ALLOWED_HOSTS;

/// The page that sent a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PageOrigin {
    /// The sender is a program other than a browser, or a page of the port's own origin.
    None,
    /// A page whose origin is named in `purlin.http.allowed.origins`.
    Listed(HeaderValue),
    /// A page whose origin is allowed only by `*`.
    Unlisted,
}

/// The 403 error for a request from a page that may not use the port.
pub(crate) fn cross_site(cause: &str) -> Error {
    let advice = "Add the page's origin to purlin.http.allowed.origins.";
    Error::new(StatusCode::FORBIDDEN, "cross_site", cause, advice)
}

impl From<ForeignHost> for Error {
    fn from(host: ForeignHost) -> Self {
        // The advice is also in the message, because an error in Confluent's format has no other
        // text.
        cross_site(&format!("{}; add it to {HTTP_ALLOWED_HOSTS}", host.cause()))
            .with_advice(host.next())
    }
}

impl PageOrigin {
    pub(crate) fn of(headers: &HeaderMap, is_listed: &dyn Fn(&str) -> bool) -> Result<Self, Error> {
        let Some(origin) = headers.get(header::ORIGIN) else {
            // Another site's images and frames send no `Origin`, so `Sec-Fetch-Site` is checked
            // instead. Even their GET could do harm, because it advances a consumer of Confluent's
            // REST API.
            return match headers.get("sec-fetch-site").map(HeaderValue::as_bytes) {
                None | Some(b"none" | b"same-origin") => Ok(Self::None),
                Some(_) => Err(cross_site("another site has embedded or linked this address")
                    .with_advice("Use fetch or EventSource, or type the address.")),
            };
        };
        match origin.to_str().unwrap_or_default() {
            name if name.contains("://") && is_listed(name) => Ok(Self::Listed(origin.clone())),
            _ if is_listed("*") => Ok(Self::Unlisted),
            name => Err(cross_site(&format!("pages of {name:.200} may not use this port"))),
        }
    }

    /// Adds the CORS headers that let the page read a response.
    pub(crate) fn add_cors_headers(self, headers: &mut HeaderMap) {
        let text = HeaderValue::from_static;
        let origin = match self {
            Self::None => return,
            Self::Unlisted => text("*"),
            Self::Listed(origin) => {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, text("true"));
                origin
            }
        };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, text("Retry-After"));
        headers.insert(header::VARY, text("Origin"));
    }
}

/// The response to an allowed page's preflight, the CORS `OPTIONS` request that browsers send
/// without credentials.
pub(crate) fn preflight(request: &HeaderMap) -> Response {
    let mut response = no_content();
    let text = HeaderValue::from_static;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, text("GET, POST, DELETE"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, text("600"));
    headers.insert("access-control-allow-private-network", text("true"));
    if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    response
}
