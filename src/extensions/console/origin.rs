//! Protects the web console's POST requests against cross-site request forgery.
//!
//! A browser adds the user's login to a request that another site's page sends. Even without
//! logins, such a page could reach a node that only the browser's network can reach.

use axum::http::HeaderMap;

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Returns the reason to suspect that another site sent the request, or `None` if there is none. A
/// request with neither `Sec-Fetch-Site` nor `Origin` is taken to come from a program, and passes.
/// `Origin` is the fallback, because browsers send `Sec-Fetch-Site` only to HTTPS and localhost.
pub(super) fn cross_site_reason(headers: &HeaderMap) -> Option<&'static str> {
    // The body must be declared as JSON. An HTML form cannot send that type, and another site's
    // script needs a CORS preflight for it, which is never granted.
    let media_type = text(headers, "content-type").and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
        return Some("its Content-Type is not application/json");
    }
    match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        (Some("same-origin"), _) | (None, None) => None,
        (Some(_), _) => Some("the browser says so"),
        (None, Some(origin)) => {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            let is_same = authority.zip(text(headers, "host"));
            let is_same = is_same.is_some_and(|(left, right)| left.eq_ignore_ascii_case(right));
            (!is_same).then_some("its Origin differs from its Host")
        }
    }
}
