//! Shell. Serves the console's files, which are embedded in the binary. They hold no data, so they
//! need no login.

use axum::http::header::{self, HeaderName};

use super::routes::Routes;

const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, content type and text of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../../console/index.html")),
    ("/console/console.css", CSS, include_str!("../../console/console.css")),
    ("/console/figures.css", CSS, include_str!("../../console/figures.css")),
    ("/console/keys.css", CSS, include_str!("../../console/keys.css")),
    ("/console/icon.svg", "image/svg+xml", include_str!("../../console/icon.svg")),
    ("/console/address.js", JAVASCRIPT, include_str!("../../console/address.js")),
    ("/console/api.js", JAVASCRIPT, include_str!("../../console/api.js")),
    ("/console/bytes.js", JAVASCRIPT, include_str!("../../console/bytes.js")),
    ("/console/charts.js", JAVASCRIPT, include_str!("../../console/charts.js")),
    ("/console/databases.js", JAVASCRIPT, include_str!("../../console/databases.js")),
    ("/console/dom.js", JAVASCRIPT, include_str!("../../console/dom.js")),
    ("/console/format.js", JAVASCRIPT, include_str!("../../console/format.js")),
    ("/console/forms.js", JAVASCRIPT, include_str!("../../console/forms.js")),
    ("/console/hosts.js", JAVASCRIPT, include_str!("../../console/hosts.js")),
    ("/console/keys.js", JAVASCRIPT, include_str!("../../console/keys.js")),
    ("/console/main.js", JAVASCRIPT, include_str!("../../console/main.js")),
    ("/console/pane.js", JAVASCRIPT, include_str!("../../console/pane.js")),
    ("/console/panels.js", JAVASCRIPT, include_str!("../../console/panels.js")),
    ("/console/ring.js", JAVASCRIPT, include_str!("../../console/ring.js")),
    ("/console/shards.js", JAVASCRIPT, include_str!("../../console/shards.js")),
    ("/console/users.js", JAVASCRIPT, include_str!("../../console/users.js")),
    ("/console/value.js", JAVASCRIPT, include_str!("../../console/value.js")),
];

/// Allows only the router's own files. Trusted Types without a policy also keep the script from
/// turning any string into markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    // The files are small, and must match the router after an upgrade.
    (header::CACHE_CONTROL, "no-cache"),
];

#[inline]
pub(super) fn routes() -> Routes {
    FILES.iter().fold(Routes::default(), |routes, &(path, content_type, text)| {
        let file = move || async move { (HEADERS, [(header::CONTENT_TYPE, content_type)], text) };
        routes.public(path, file)
    })
}
