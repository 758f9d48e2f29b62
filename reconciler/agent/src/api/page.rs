//! The status page, for a browser.
//!
//! In: the sources in `page/`, which the program contains. Out: one HTML document that asks this
//! node only. Not here: the JSON that the page reads (`http`).

use std::sync::LazyLock;

use axum::http::header;
use axum::response::{IntoResponse, Response};

/// The file that names the others as `{{name}}`, each in the place where its text belongs.
const FRAME: &str = include_str!("page/page.html");

/// The other files.
const PARTS: [(&str, &str); 11] = [
    ("{{style.css}}", include_str!("page/style.css")),
    ("{{text.js}}", include_str!("page/text.js")),
    ("{{verdict.js}}", include_str!("page/verdict.js")),
    ("{{ownership.js}}", include_str!("page/ownership.js")),
    ("{{picture.js}}", include_str!("page/picture.js")),
    ("{{timeline.js}}", include_str!("page/timeline.js")),
    ("{{tables.js}}", include_str!("page/tables.js")),
    ("{{owners.js}}", include_str!("page/owners.js")),
    ("{{search.js}}", include_str!("page/search.js")),
    ("{{contact.js}}", include_str!("page/contact.js")),
    ("{{main.js}}", include_str!("page/main.js")),
];

static PAGE: LazyLock<String> = LazyLock::new(|| {
    PARTS.iter().fold(FRAME.to_owned(), |page, (name, text)| page.replace(name, text))
});

/// Answers with the page.
pub(crate) async fn page() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        // The page loads data from this node only, and no other page may embed it.
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; \
             frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, PAGE.as_str()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_contains_all_its_parts() {
        for (name, text) in PARTS {
            assert_eq!(FRAME.matches(name).count(), 1, "{name}");
            assert!(PAGE.contains(text), "{name}");
        }
        assert!(!PAGE.contains("{{"), "a part is missing");
    }
}
