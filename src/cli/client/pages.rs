//! Fetches paginated lists, which bounds the size of each response.

use reqwest::StatusCode;
use reqwest::header::{HeaderMap, LINK};
use serde_json::Value;

use super::call::query;
use super::{Client, Request, error, json};
use crate::exit::Failure;

/// Entries per page.
const PAGE_SIZE: &str = "10000";

impl Client {
    /// All entries of the list at `path`, which may have a query.
    pub(crate) async fn list(&mut self, path: &str) -> Result<Vec<Value>, Failure> {
        let mut entries = Vec::new();
        let mut next = Some(query(path, [("limit", PAGE_SIZE)]));
        while let Some(path) = next {
            let response = self.send(&Request::get(&path)).await?;
            if response.status != StatusCode::OK {
                return Err(error::failure(response.status, &response.body));
            }
            let Value::Array(page) = json(&path, &response)? else {
                return Err(Failure::Refused(format!("{path}: the response is not a list")));
            };
            entries.extend(page);
            next = next_page(&response.headers);
        }
        Ok(entries)
    }
}

/// Returns the path and query of the next page (RFC 8288).
fn next_page(headers: &HeaderMap) -> Option<String> {
    let link = headers.get(LINK)?.to_str().ok()?;
    let (path, relation) = link.strip_prefix('<')?.split_once('>')?;
    relation.contains("rel=\"next\"").then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    #[test]
    fn links() {
        let next = |link: &'static str| {
            next_page(&HeaderMap::from_iter([(LINK, HeaderValue::from_static(link))]))
        };
        assert_eq!(next("</a?after=x>; rel=\"next\"").as_deref(), Some("/a?after=x"));
        assert_eq!(next("</a>; rel=\"prev\""), None);
        assert_eq!(next("/a"), None);
        assert_eq!(next_page(&HeaderMap::new()), None);
    }
}
