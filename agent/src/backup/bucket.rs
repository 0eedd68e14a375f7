//! The few S3 requests that restic cannot make: it lists no repositories, and writes nothing
//! outside one.

use std::io;
use std::time::Duration;

use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::{Method, StatusCode, Url};
use ring::digest::{SHA256, digest};
use ring::hmac;

use super::fail;
use crate::exec::fetch::{describe, http_client};

const RESPONSE_BYTES_MAX: usize = 4 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The MD5 digest of no bytes. A bucket with object locks refuses an upload without one.
const EMPTY_MD5: &str = "1B2M2Y8AsgTpgAmY7PhCfg==";

/// A prefix in a bucket, with its keys.
pub(super) struct Bucket {
    /// `[SCHEME://]HOST/BUCKET/PREFIX`
    pub(super) location: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
    pub(super) region: Option<String>,
    pub(super) timeout: Duration,
}

struct Answer {
    status: StatusCode,
    body: String,
    /// A server names the bucket's region when it refuses another.
    region: Option<String>,
}

impl Bucket {
    /// Returns the names of the directories directly below.
    pub(super) async fn list(&self) -> io::Result<Vec<String>> {
        let body = self.list_objects("").await?;
        if elements(&body, "IsTruncated").any(|it| it == "true") {
            return fail("it has more entries than the server lists at once");
        }
        let prefixes = elements(&body, "CommonPrefixes").flat_map(|it| elements(it, "Prefix"));
        let names = prefixes.filter_map(|it| it.trim_end_matches('/').rsplit('/').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns whether a directory below has no files.
    pub(super) async fn is_empty(&self, directory: &str) -> io::Result<bool> {
        Ok(elements(&self.list_objects(directory).await?, "Key").all(|it| it.ends_with('/')))
    }

    /// Stores an empty object, and removes it if the bucket allows that.
    pub(super) async fn test_write(&self, name: &str) -> io::Result<()> {
        let (mut url, prefix) = self.split("")?;
        let key = prefix.split('/').map(|part| utf8_percent_encode(part, ESCAPED).to_string());
        url.set_path(&format!("{}{}{name}", url.path(), Vec::from_iter(key).join("/")));
        self.call(Method::PUT, url.clone()).await?;
        let _refused = self.call(Method::DELETE, url).await;
        Ok(())
    }

    /// Returns the bucket's URL, and the prefix of a directory below this one.
    fn split(&self, directory: &str) -> io::Result<(Url, String)> {
        let location = self.location.trim_start_matches('/');
        let scheme = if location.contains("://") { "" } else { "https://" };
        let mut url = Url::parse(&format!("{scheme}{location}")).map_err(io::Error::other)?;
        let path = percent_decode_str(url.path()).decode_utf8_lossy().into_owned();
        let mut parts = path.split('/').chain([directory]).filter(|part| !part.is_empty());
        url.set_path(&format!("{}/", parts.next().unwrap_or_default()));
        Ok((url, parts.flat_map(|part| [part, "/"]).collect()))
    }

    async fn list_objects(&self, directory: &str) -> io::Result<String> {
        let (mut url, prefix) = self.split(directory)?;
        let prefix = utf8_percent_encode(&prefix, ESCAPED);
        // The signature needs the parameters in this order.
        url.set_query(Some(&format!("delimiter=%2F&list-type=2&prefix={prefix}")));
        self.call(Method::GET, url).await
    }

    /// Returns the body of a successful answer.
    async fn call(&self, method: Method, mut url: Url) -> io::Result<String> {
        let region = self.region.as_deref().unwrap_or("us-east-1");
        let mut answer = self.send(method.clone(), &url, region).await?;
        if let Some(region) = answer.region.take().filter(|_| !answer.status.is_success()) {
            move_to_region(&mut url, &region);
            answer = self.send(method, &url, &region).await?;
        }
        let Answer { status, body, .. } = answer;
        if status.is_success() {
            return Ok(body);
        }
        let message = elements(&body, "Message").next().unwrap_or_default();
        fail(format!("the server answered {status}: {message:.300}"))
    }

    /// Sends a request with AWS Signature Version 4.
    async fn send(&self, method: Method, url: &Url, region: &str) -> io::Result<Answer> {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        let hash = |text: &str| hex::encode(digest(&SHA256, text.as_bytes()));
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let (time, empty) = (Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string(), hash(""));
        let scope = format!("{time:.8}/{region}/s3/aws4_request");
        let (host, path, query) = (url.authority(), url.path(), url.query().unwrap_or_default());
        let headers = format!("host:{host}\nx-amz-content-sha256:{empty}\nx-amz-date:{time}\n");
        let request = hash(&format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{empty}"));
        let key = scope.split('/').fold(format!("AWS4{}", self.secret_key).into_bytes(), sign);
        let signature =
            hex::encode(sign(key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}")));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED}, Signature={signature}",
            self.access_key
        );
        let mut request = http_client()?.request(method.clone(), url.clone()).timeout(self.timeout);
        if method == Method::PUT {
            request = request.header("content-md5", EMPTY_MD5).header("content-length", 0);
        }
        let request = request.header("x-amz-content-sha256", empty).header("x-amz-date", time);
        let mut response =
            request.header("authorization", authorization).send().await.map_err(describe)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            body.extend(chunk);
            if body.len() > RESPONSE_BYTES_MAX {
                return fail("the server's answer exceeds 4 MiB");
            }
        }
        let body = String::from_utf8_lossy(&body).into_owned();
        let named = response.headers().get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        let region = named.or_else(|| elements(&body, "Region").next()).map(str::to_owned);
        Ok(Answer { status: response.status(), body, region })
    }
}

/// Amazon serves a bucket only at the host of its region, where restic also turns.
pub(super) fn move_to_region(url: &mut Url, region: &str) {
    let is_name = region.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    let host = url.host_str().unwrap_or_default();
    if is_name && host.starts_with("s3") && host.ends_with(".amazonaws.com") {
        let _invalid = url.set_host(Some(&format!("s3.{region}.amazonaws.com")));
    }
}

/// Returns the contents of the XML elements with this name, which must have no attributes.
fn elements<'a>(xml: &'a str, name: &str) -> std::vec::IntoIter<&'a str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let contents = xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0));
    contents.collect::<Vec<_>>().into_iter()
}
