//! Serves the web console's HTML page, scripts and styles, and the manual that findings link to. All
//! are compiled into the binary.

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
    "inspection.js",
    "logo.svg",
    "main.js",
    "markdown.js",
    "pages/access.js",
    "pages/clients.js",
    "pages/configs.js",
    "pages/connectors.js",
    "pages/events.js",
    "pages/groups.js",
    "pages/manual.js",
    "pages/mirrors.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/records.js",
    "pages/replicas.js",
    "pages/schemas.js",
    "pages/search.js",
    "pages/share-groups.js",
    "pages/slow.js",
    "pages/top.js",
    "pages/topics.js",
    "pages/transactions.js",
    "prose.js",
    "pulse.js",
    "record-table.js",
    "tail.js",
    "vendor/uPlot.LICENSE",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "widgets.js",
];

/// The manual's pages for users and operators. The folders in `assets/manual` are links into `docs`.
const MANUAL: &[(&str, &[u8])] = assets![
    "manual/operating/BACKUP.md",
    "manual/operating/CONFIGURATION.md",
    "manual/operating/CONSUMER_LAG.md",
    "manual/operating/CONTAINERS.md",
    "manual/operating/INSPECTING.md",
    "manual/operating/INSTALL.md",
    "manual/operating/MIRRORS.md",
    "manual/operating/MONITORING.md",
    "manual/operating/OPERATIONS.md",
    "manual/operating/PERFORMANCE.md",
    "manual/operating/PROXIES.md",
    "manual/operating/RACKS.md",
    "manual/operating/RECOVERY.md",
    "manual/operating/TIERING.md",
    "manual/operating/UPGRADING.md",
    "manual/reference/BACKUP.md",
    "manual/reference/CATALOGS.md",
    "manual/reference/COMPATIBILITY.md",
    "manual/reference/CONSOLE_API.md",
    "manual/reference/CSV.md",
    "manual/reference/DURABILITY.md",
    "manual/reference/ERRORS.md",
    "manual/reference/FINDINGS.md",
    "manual/reference/HELM.md",
    "manual/reference/HTTP.md",
    "manual/reference/HTTP_CONFLUENT.md",
    "manual/reference/JQ.md",
    "manual/reference/KEYED_SINKS.md",
    "manual/reference/LIMITS.md",
    "manual/reference/METRICS.md",
    "manual/reference/MIRRORS.md",
    "manual/reference/NODES.md",
    "manual/reference/PIPELINES.md",
    "manual/reference/POSTGRES.md",
    "manual/reference/QUEUES.md",
    "manual/reference/REGISTRY.md",
    "manual/reference/RIGHTS.md",
    "manual/reference/SECURITY.md",
    "manual/reference/SETTINGS.md",
    "manual/reference/STORAGE.md",
    "manual/reference/TABLES.md",
    "manual/reference/TABLE_TYPES.md",
    "manual/reference/TESTED.md",
    "manual/reference/TIERING.md",
    "manual/securing/ACCESS.md",
    "manual/securing/SECURITY.md",
    "manual/using/APP_TESTING.md",
    "manual/using/COMMAND_LINE.md",
    "manual/using/CONCEPTS.md",
    "manual/using/CONSOLE.md",
    "manual/using/FIRST_APPLICATION.md",
    "manual/using/GETTING_STARTED.md",
    "manual/using/HTTP.md",
    "manual/using/MIGRATING.md",
    "manual/using/PIPELINES.md",
    "manual/using/POSTGRES.md",
    "manual/using/QUEUES.md",
    "manual/using/SCHEMAS.md",
    "manual/using/TABLES.md",
    "manual/using/TORTURE.md",
    "manual/using/TRANSACTIONS.md",
    "manual/using/TROUBLESHOOTING.md",
];

/// The console's Content-Security-Policy. It lets the browser load only this origin's files, and
/// uses Trusted Types to keep strings from becoming markup or script.
const CSP_HEADER_VALUE: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) async fn serve(uri: Uri, request: HeaderMap) -> Response {
    let name = uri.path().strip_prefix("/assets/").unwrap_or("index.html");
    let Some((_, bytes)) = ASSETS.iter().chain(MANUAL).find(|(known, _)| *known == name) else {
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
    use purlin_admin_api::{findings, risks};

    #[test]
    fn the_manual_has_every_page_of_its_folders() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("assets");
        for folder in std::fs::read_dir(root.join("manual")).unwrap() {
            for page in std::fs::read_dir(folder.unwrap().path()).unwrap() {
                let path = page.unwrap().path();
                let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
                let is_listed = MANUAL.iter().any(|(known, _)| *known == name);
                assert!(is_listed || !name.ends_with(".md"), "add {name} to MANUAL");
            }
        }
    }

    #[test]
    fn the_manual_has_every_page_that_a_cure_names() {
        let cures: Vec<String> = findings::ALL.iter().filter_map(|code| code.cure()).collect();
        let paths = cures.iter().flat_map(|cure| cure.split(" docs/").skip(1));
        let pages: Vec<&str> = paths.filter_map(|path| path.split(['#', ' ']).next()).collect();
        assert!(pages.contains(&"operating/MONITORING.md"), "{pages:?}");
        for page in pages {
            assert!(MANUAL.iter().any(|(name, _)| *name == format!("manual/{page}")), "{page}");
        }
    }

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
