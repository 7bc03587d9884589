//! Serves the web console's HTML page, scripts and styles, which are compiled into the binary.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

macro_rules! assets {
    ($($name:literal,)*) => { &[$(($name, include_bytes!(concat!("assets/", $name))),)*] };
}

/// The name and content of each file that is served.
const ASSETS: &[(&str, &[u8])] = assets![
    "actions/access.js",
    "actions/groups.js",
    "actions/offsets.js",
    "actions/topics.js",
    "api.js",
    "caller.js",
    "chart.js",
    "console.css",
    "dialog.js",
    "dom.js",
    "field.js",
    "form.js",
    "format.js",
    "index.html",
    "logo.svg",
    "main.js",
    "pages/access.js",
    "pages/configs.js",
    "pages/connectors.js",
    "pages/mirrors.js",
    "pages/groups.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/records.js",
    "pages/replicas.js",
    "pages/schemas.js",
    "pages/search.js",
    "pages/share-groups.js",
    "pages/topics.js",
    "pages/transactions.js",
    "record-table.js",
    "vendor/uPlot.LICENSE",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "widgets.js",
];

/// The console's Content-Security-Policy. It lets the browser load only this origin's files, and
/// uses Trusted Types to keep strings from becoming markup or script.
const CSP_HEADER_VALUE: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) async fn serve(uri: Uri, request: HeaderMap) -> Response {
    let name = uri.path().strip_prefix("/assets/").unwrap_or("index.html");
    let Some((_, bytes)) = ASSETS.iter().find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let tag = format!("\"{:08x}\"", crc32c::crc32c(bytes));
    let mut response =
        if request.get(header::IF_NONE_MATCH).is_some_and(|client_tag| *client_tag == *tag) {
            (StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response()
        } else {
            ([(header::CONTENT_TYPE, content_type)], [(header::ETAG, tag)], *bytes).into_response()
        };
    // Assets are revalidated at each load, so that an upgrade never mixes two releases.
    add_security_headers(response.headers_mut(), "no-cache");
    response
}

/// Adds the headers that every response of the console has.
pub(super) fn add_security_headers(headers: &mut HeaderMap, cache_control: &'static str) {
    for (name, value) in [
        (header::CACHE_CONTROL, cache_control),
        (header::CONTENT_SECURITY_POLICY, CSP_HEADER_VALUE),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_admin_api::risks;

    #[test]
    fn the_pages_name_only_risks_that_are_declared() {
        let texts = ASSETS.iter().filter_map(|(_, bytes)| str::from_utf8(bytes).ok());
        let calls = texts.flat_map(|text| text.split(" risk('").skip(1));
        let names = Vec::from_iter(calls.filter_map(|call| call.split('\'').next()));
        assert!(names.contains(&risks::DELETE_GROUP.name), "{names:?}");
        for name in names {
            let risk = risks::ALL.iter().find(|risk| risk.name == name).expect(name);
            assert!(!risk.text.contains('{'), "only the server can complete {name}");
        }
    }
}
