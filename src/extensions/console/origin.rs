//! Keeps pages of other sites from sending POST requests.
//!
//! A browser adds its login to such a request, and a node without logins may be reachable only from
//! that browser's network.

use axum::http::HeaderMap;

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Why a request may come from another site, if it may. Programs send neither `Sec-Fetch-Site` nor
/// `Origin`, and browsers send the former only to HTTPS and localhost.
pub(super) fn cross_site_reason(headers: &HeaderMap) -> Option<&'static str> {
    // A form cannot send this type, and a script needs a CORS preflight, which is never granted.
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
