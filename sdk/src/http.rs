//! HTTP requests to the endpoints that the operator names, and their responses, as messages
//! carry them.
//!
//! | | bytes |
//! |---|---|
//! | a request's key | `POST /path?query` |
//! | its payload | lines `name: value\n`, then `\n`, then the body |
//! | a response | the status as a little-endian `u16`, then the same as a payload |

#[cfg(not(target_arch = "wasm32"))]
#[doc(hidden)]
pub mod calls;
pub(crate) mod terms;

#[doc(hidden)]
pub use self::terms::Terms;

/// The code of a request that its run has stopped before it had an effect.
#[cfg(any(feature = "objects", not(target_arch = "wasm32")))]
pub(crate) const RECALLED: u32 = crate::codes::OBJECT + 499;

const HEADER_NAME_RULE: &str = "a header's name consists of letters, digits, `-` and `_`";
const MAX_PATH_LEN: usize = 4000;
const MAX_HEADERS: usize = 64;
const MAX_HEADERS_LEN: usize = 16 * 1024;

/// `TRACE` would return the operator's headers, and `CONNECT` would name a host.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// Headers that the node sets. Of these, a plugin can choose the idempotency key.
const OF_THE_NODE: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "idempotency-key",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Headers by which a server or its proxy chooses another host or path, or identifies the client.
const ROUTING: [&str; 5] = ["forwarded", "host", "x-host", "x-real-ip", "x-rewrite-url"];
const ROUTING_PREFIXES: [&str; 4] = ["proxy", "x-envoy-", "x-forwarded-", "x-original-"];

type Headers = Vec<(String, String)>;

/// A request to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// In capitals, such as `POST`.
    pub method: String,
    /// The text that is appended to the endpoint's URL, such as `/charges?dry=1`. It may be empty.
    pub path: String,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// The body; empty for none.
    pub body: Vec<u8>,
}

impl Request {
    /// A request without headers or a body.
    pub fn new(method: impl Into<String>, path: impl Into<String>) -> Self {
        Self { method: method.into(), path: path.into(), headers: Vec::new(), body: Vec::new() }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// The first header of this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// Checks that a node would make this request.
    ///
    /// # Errors
    /// The part that is refused, and why.
    pub fn check(&self) -> Result<(), String> {
        if !METHODS.contains(&self.method.as_str()) {
            return Err(format!("the method must be one of {}", METHODS.join(", ")));
        }
        check_path(&self.path)?;
        let len: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if self.headers.len() > MAX_HEADERS || len > MAX_HEADERS_LEN {
            return Err(format!(
                "a request has at most {MAX_HEADERS} headers of {MAX_HEADERS_LEN} bytes in all"
            ));
        }
        terms::check(&self.headers)?;
        let mut others = self.headers.iter().filter(|(name, _)| !terms::is_term(name));
        others.try_for_each(|(name, value)| check_header(name, value))
    }

    /// The key and the payload of the message. Call [`check`](Self::check) first: a line break in
    /// a header would start another header.
    pub fn encode(&self) -> (Vec<u8>, Vec<u8>) {
        let key = [self.method.as_bytes(), b" ", self.path.as_bytes()].concat();
        (key, join(Vec::new(), &self.headers, &self.body))
    }

    /// Reads a message, and checks its request.
    ///
    /// # Errors
    /// If it is malformed, or fails [`check`](Self::check).
    pub fn decode(key: &[u8], payload: &[u8]) -> Result<Self, String> {
        let line = str::from_utf8(key).ok().and_then(|line| line.split_once(' '));
        let (method, path) = line.ok_or("the key must be a method, a space and a path")?;
        let (headers, body) = split(payload)?;
        let request = Self { method: method.into(), path: path.into(), headers, body };
        request.check()?;
        Ok(request)
    }
}

/// An endpoint's response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Names and values. A node gives the names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body. A node decodes gzip, unless the request has its own `Accept-Encoding`.
    pub body: Vec<u8>,
}

impl Response {
    /// A response without headers or a body.
    pub fn new(status: u16) -> Self {
        Self { status, headers: Vec::new(), body: Vec::new() }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into().to_ascii_lowercase(), value.into()));
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// The first header of this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// Whether a node repeats the request after this response, whatever the endpoint's settings.
    pub fn is_retried(&self) -> bool {
        let is_limited = || {
            self.header("retry-after").is_some()
                || self.header("x-ratelimit-remaining") == Some("0")
        };
        self.retry_advice().unwrap_or_else(|| match self.status {
            401 | 408 | 429 | 500..=599 => true,
            403 | 413 => is_limited(),
            _ => false,
        })
    }

    /// The service's word on whether a retry can help, if it has given one.
    #[doc(hidden)]
    pub fn retry_advice(&self) -> Option<bool> {
        let advice = |(name, value): &(String, String)| {
            let is_advice = name.to_ascii_lowercase().ends_with("should-retry");
            value.trim().to_ascii_lowercase().parse().ok().filter(|_| is_advice)
        };
        // A stored error is the answer to every repeat.
        let is_stored = self.status >= 500 && self.header("idempotent-replayed") == Some("true");
        let advice = self.headers.iter().find_map(advice).or(is_stored.then_some(false));
        advice.filter(|_| self.status >= 400)
    }

    /// The data of a callback.
    pub fn encode(&self) -> Vec<u8> {
        join(self.status.to_le_bytes().to_vec(), &self.headers, &self.body)
    }

    /// Reads the data of a callback.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(data: &[u8]) -> Result<Self, String> {
        let (status, rest) = data.split_first_chunk().ok_or("the response has no status")?;
        let (headers, body) = split(rest)?;
        Ok(Self { status: u16::from_le_bytes(*status), headers, body })
    }
}

/// Whether the node sets the header `name`, which is in lower case.
pub fn is_set_by_node(name: &str) -> bool {
    OF_THE_NODE.contains(&name)
}

fn find<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    let found = headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str())
}

fn join(mut bytes: Vec<u8>, headers: &Headers, body: &[u8]) -> Vec<u8> {
    for (name, value) in headers {
        for part in [name.as_str(), ": ", value, "\n"] {
            bytes.extend_from_slice(part.as_bytes());
        }
    }
    bytes.push(b'\n');
    bytes.extend_from_slice(body);
    bytes
}

fn split(mut bytes: &[u8]) -> Result<(Headers, Vec<u8>), &'static str> {
    let mut headers = Vec::new();
    loop {
        let end = bytes.iter().position(|&byte| byte == b'\n');
        let (line, rest) = bytes.split_at(end.ok_or("an empty line must precede the body")?);
        bytes = &rest[1..];
        if line.is_empty() {
            return Ok((headers, bytes.to_vec()));
        }
        let header = str::from_utf8(line).ok().and_then(|line| line.split_once(':'));
        let (name, value) = header.ok_or("a header must be a line `name: value` in UTF-8")?;
        headers.push((name.into(), value.trim_ascii_start().into()));
    }
}

fn check_header(name: &str, value: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_plain) {
        return Err(HEADER_NAME_RULE.into());
    }
    if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        return Err(format!("the header {name} has a line break or another control character"));
    }
    // Many servers read `_` as `-`.
    let plain = name.to_ascii_lowercase().replace('_', "-");
    if is_set_by_node(&plain)
        || ROUTING.contains(&plain.as_str())
        || ROUTING_PREFIXES.iter().any(|prefix| plain.starts_with(prefix))
    {
        return Err(format!("a plugin cannot set the header {name}"));
    }
    Ok(())
}

fn check_path(path: &str) -> Result<(), String> {
    if path.len() > MAX_PATH_LEN {
        return Err(format!("the path is longer than {MAX_PATH_LEN} bytes"));
    }
    if !matches!(path.as_bytes(), [] | [b'/' | b'?', ..]) || path.starts_with("//") {
        return Err("the path must start with one `/`; the endpoint supplies the host".into());
    }
    if path.bytes().any(|byte| byte.is_ascii_control() || b" #\\".contains(&byte)) {
        return Err(
            "the path has a space, `#`, `\\` or a control character; percent-encode it".into()
        );
    }
    let decoded = fully_decoded(path.split_once('?').map_or(path, |(path, _)| path));
    // Some servers take `\` for `/`, or end a segment at one of these bytes.
    let is_dots = |segment: &[u8]| {
        let name = segment.split(|byte| b";?#\0".contains(byte)).next().unwrap_or_default();
        let visible = name.iter().filter(|byte| !byte.is_ascii_whitespace());
        visible.clone().eq(b".") || visible.eq(b"..")
    };
    if decoded.split(|byte| b"/\\".contains(byte)).any(is_dots) {
        return Err("the path has a segment `.` or `..`, which could leave the endpoint".into());
    }
    Ok(())
}

/// Undoes percent-encoding until none is left, since each proxy on the way may undo one layer.
fn fully_decoded(path: &str) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut decoded = Vec::with_capacity(path.len());
    for byte in path.bytes() {
        decoded.push(byte);
        while let [.., b'%', high, low] = decoded[..]
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            decoded.truncate(decoded.len() - 3);
            decoded.push((high * 16 + low) as u8);
        }
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_responses_survive_encoding() {
        let request = Request::new("PUT", "/a?b=c").with_header("A", "b: c").with_body("\n\nx");
        let (key, payload) = request.encode();
        assert_eq!((&key[..], &payload[..]), (&b"PUT /a?b=c"[..], &b"A: b: c\n\n\n\nx"[..]));
        assert_eq!(Request::decode(&key, &payload), Ok(request));
        let response = Response::new(266).with_header("Empty", "").with_body([0xff]);
        assert_eq!(Response::decode(&response.encode()), Ok(response));
    }

    #[test]
    fn a_path_stays_below_the_endpoint() {
        let check = |path| Request::new("GET", path).check();
        for path in ["", "/", "?a", "/a..b/.c/...", "/a%2Fb", "/a?b=/../", "/é", "/100%"] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        let dots = ["/..", "/./a", "/%2E%2e/", "/%252e.", "/%%32e", "/..;a/", "/..%5Ca", "/.%09."];
        for path in dots.into_iter().chain(["a", "@a", "//a", "/a b", "/a#", "/a\\", "/a\n"]) {
            assert!(check(path).is_err(), "{path}");
        }
    }
}
