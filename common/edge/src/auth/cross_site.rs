//! Protection against cross-site request forgery. A browser adds its user's credentials and network
//! access to requests that any page triggers, so requests with side effects must come from this
//! origin. Other clients send none of the headers that are checked here.

use http::header::{ACCEPT_LANGUAGE, AUTHORIZATION, HOST, ORIGIN, REFERER, USER_AGENT};
use http::{HeaderName, Method, Request};

use crate::form;

/// The reason in the 403 response.
pub const REFUSAL: &str = "cross-site request refused: a browser may send this request only from \
                           this server's own pages. Use the web UI or another HTTP client";

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Returns whether a request must be refused.
#[must_use]
pub fn is_refused<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let is_own = |url: &str| {
        let host = text(HOST).or_else(|| Some(request.uri().authority()?.as_str()));
        url.split('/').nth(2).zip(host).is_some_and(|(from, to)| from.eq_ignore_ascii_case(to))
    };
    let is_foreign = match (text(FETCH_SITE), text(ORIGIN)) {
        // `same-site` includes the other ports of this host, on which tasks serve pages.
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => !is_own(origin),
        // Over plain HTTP a browser's GET has neither header, and a page can suppress `Referer`.
        (None, None) => {
            is_read
                && headers.contains_key(ACCEPT_LANGUAGE)
                && text(USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"))
                && !text(REFERER).is_some_and(is_own)
        }
    };
    is_foreign && (!is_read || is_unsafe_read(request))
}

/// Returns whether a GET changes state, or hands protected data to the calling page as JSONP.
fn is_unsafe_read<B>(request: &Request<B>) -> bool {
    let segments = request.uri().path().split('/').filter(|segment| !segment.is_empty());
    // The first segment may be the name of the process.
    let mut segments = segments.take(2).filter_map(form::decode_path);
    let mut names = request.uri().query().unwrap_or_default().split(['&', ';', '=']);
    segments.any(|segment| segment == "logging")
        || request.headers().contains_key(AUTHORIZATION)
            && names.any(|name| form::decode_path(name).is_some_and(|name| name == "jsonp"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_libprocess_header_does_not_bypass_the_check() {
        let request = || Request::post("/master/mesos.X").header("libprocess-from", "s@m1:1");
        assert!(crate::libprocess::is_message(&request().body(()).unwrap()));
        let foreign = request().header(FETCH_SITE, "cross-site").body(()).unwrap();
        assert!(!crate::libprocess::is_message(&foreign));
    }

    #[test]
    fn only_unsafe_requests_from_other_origins_are_refused() {
        const BROWSER: &str = "user-agent=Mozilla/5.0 accept-language=en";
        for (method, path, headers, expected) in [
            ("POST", "/reserve", "", false),
            ("POST", "/reserve", "sec-fetch-mode=cors user-agent=node", false),
            ("POST", "/reserve", "sec-fetch-site=same-origin origin=https://proxy", false),
            ("POST", "/reserve", "origin=http://M1:5050", false),
            ("POST", "/reserve", "sec-fetch-site=cross-site", true),
            ("POST", "/reserve", "sec-fetch-site=same-site", true),
            ("DELETE", "/quota/a", "origin=http://m1:31000", true),
            ("PUT", "/weights", "origin=null", true),
            ("GET", "/ui/", "sec-fetch-site=cross-site", false),
            ("GET", "/ui/roles/logging", BROWSER, false),
            ("GET", "/logging/toggle?level=3", "user-agent=Mozilla/5.0", false),
            ("GET", "/logging/toggle?level=3", "sec-fetch-site=none", false),
            ("GET", "/logging/toggle?level=3", BROWSER, true),
            ("HEAD", "//master/%6cogging/toggle", "sec-fetch-site=cross-site", true),
            ("GET", "/state?jsonp=f", "sec-fetch-site=cross-site", false),
            ("GET", "/state?%6asonp=f", "sec-fetch-site=cross-site authorization=x", true),
        ] {
            let mut request = Request::builder().method(method).uri(path).header(HOST, "m1:5050");
            for (name, value) in headers.split(' ').filter_map(|pair| pair.split_once('=')) {
                request = request.header(name, value);
            }
            assert_eq!(is_refused(&request.body(()).unwrap()), expected, "{path} {headers}");
        }
    }
}
