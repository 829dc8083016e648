//! One endpoint: its checked settings, its HTTP client, and the requests that it gets.

use std::{collections::BTreeSet, error::Error, fmt, io, iter, sync::OnceLock, time::Duration};

use raft_kv_sdk::http::{Request, calls::EndpointSettings, is_set_by_node};
use raft_kv_tls::{ClientTls, Connector};
use raft_kv_topology::mail::Letter;
use reqwest::{
    Client, Method, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{ACCEPT_ENCODING, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue},
    redirect,
};
use rustls::{CertificateError, ClientConfig, OtherError, RootCertStore, crypto::ring};
use sha2::{Digest, Sha256};

use super::MAX_CALLS;
use crate::Entry;

const MAX_TIMEOUT: Duration = Duration::from_secs(300);
const DEFAULT_CONCURRENCY: usize = 32;
const DEFAULT_CALLS_IN_MEMORY: usize = 32_768;
const MAX_CALLS_IN_MEMORY: usize = 1 << 20;
/// Services take no longer idempotency key.
const MAX_KEY_BYTES: usize = 255;
const MAX_HEADERS: usize = 32;
const IDLE_CONNECTIONS_STAY: Duration = Duration::from_secs(15);

/// An HTTP service that plugins can call. A method's error states the rule, and never quotes
/// the value.
pub struct Endpoint {
    pub(super) name: String,
    url: Url,
    headers: HeaderMap,
    tls: Option<ClientTls>,
    pub(super) settings: EndpointSettings,
    pub(super) concurrency: usize,
    pub(super) calls_in_memory: usize,
    /// The time between two attempts of the whole cluster.
    pub(super) interval: Option<Duration>,
    /// Made for the first call.
    client: OnceLock<Result<Client, String>>,
}

impl Endpoint {
    pub(crate) fn check_name(name: &str) -> Result<(), String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if !(1..=64).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err("an endpoint's name has 1 to 64 ASCII letters, digits or _-.".into());
        }
        Ok(())
    }

    /// An endpoint with the default settings. It trusts no CA yet.
    pub fn new(name: &str, url: &str) -> Result<Self, String> {
        Self::check_name(name)?;
        Ok(Self {
            name: name.to_owned(),
            url: base_url(url.trim()).map_err(|rule| format!("the URL of {name} {rule}"))?,
            headers: HeaderMap::new(),
            tls: None,
            settings: EndpointSettings::default(),
            concurrency: DEFAULT_CONCURRENCY,
            calls_in_memory: DEFAULT_CALLS_IN_MEMORY,
            interval: None,
            client: OnceLock::new(),
        })
    }

    /// The name by which plugins and grants know it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether its URL starts with `https://`.
    pub fn uses_tls(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Sets the CAs that verify it.
    pub fn set_tls(&mut self, tls: &ClientTls) {
        self.tls = Some(tls.for_http1());
    }

    /// Adds a header to every request.
    pub fn add_header(&mut self, name: &str, value: &str) -> Result<(), String> {
        let name = HeaderName::try_from(name)
            .map_err(|_| "a header's name is not valid: write `Name = \"value\"`")?;
        let value = HeaderValue::try_from(value.trim()).ok();
        let mut value = value
            .filter(|value| value.as_bytes().is_ascii())
            .ok_or("a header's value has a line break, or a character that is not ASCII")?;
        value.set_sensitive(true);
        if is_set_by_node(name.as_str()) {
            return Err(format!("the node sets the header {name} itself: remove it"));
        }
        if self.sets_header(name.as_str()) || self.headers.len() == MAX_HEADERS {
            return Err(format!("an endpoint has each header once, and at most {MAX_HEADERS}"));
        }
        self.headers.insert(name, value);
        Ok(())
    }

    /// Sets the time for one attempt, from connecting to the response's last byte.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), String> {
        if timeout.is_zero() || timeout > MAX_TIMEOUT {
            return Err(format!("timeout must be above 0, and at most {MAX_TIMEOUT:?}"));
        }
        self.settings.timeout = timeout;
        Ok(())
    }

    /// Sets how many calls this node makes at once.
    pub fn set_concurrency(&mut self, calls: usize) -> Result<(), String> {
        if !(1..=MAX_CALLS).contains(&calls) {
            return Err(format!("concurrency must be 1 to {MAX_CALLS}"));
        }
        self.concurrency = calls;
        Ok(())
    }

    /// Sets how many of its calls this node keeps in memory. The others wait on disk.
    pub fn set_calls_in_memory(&mut self, calls: usize) -> Result<(), String> {
        if !(16..=MAX_CALLS_IN_MEMORY).contains(&calls) {
            return Err(format!("calls-in-memory must be 16 to {MAX_CALLS_IN_MEMORY}"));
        }
        self.calls_in_memory = calls;
        Ok(())
    }

    /// Sets how many attempts the whole cluster begins in a time, evenly spaced.
    pub fn set_rate(&mut self, attempts: u32, per: Duration) -> Result<(), String> {
        let interval = per.checked_div(attempts).filter(|it| it.as_secs() <= 24 * 3600);
        self.interval = Some(interval.ok_or("a rate must be at least 1 in a day")?);
        Ok(())
    }

    /// Repeats calls after this status too.
    pub fn add_retry_status(&mut self, status: usize) -> Result<(), String> {
        if !(300..600).contains(&status) {
            return Err("a status to retry must be 300 to 599".into());
        }
        self.settings.retry_statuses.push(status as u16);
        Ok(())
    }

    /// Sets whether a 503 proves that the service has not acted.
    pub fn set_trust_503(&mut self, is_trusted: bool) {
        self.settings.trust_503 = is_trusted;
    }

    /// Its settings that have to agree between nodes. The others size a node.
    pub(super) fn entry(&self) -> Entry {
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let trusted = self.tls.as_ref().and_then(ClientTls::trusted);
        Entry::new(format!("endpoints.{}", self.name))
            .with("url", self.url.as_str())
            .with("headers", BTreeSet::from_iter(headers))
            .with("ca", trusted.map(|trusted| [trusted.cas, trusted.revoked]))
            .with("timeout", self.settings.timeout)
            .with("rate", self.interval)
            .with("retry-statuses", BTreeSet::from_iter(&self.settings.retry_statuses))
            .with("trust-503", self.settings.trust_503)
    }

    /// Whether the operator sets this header. Many servers read `_` as `-`.
    pub(super) fn sets_header(&self, name: &str) -> bool {
        let name = name.replace('_', "-");
        self.headers.keys().any(|own| own.as_str().replace('_', "-").eq_ignore_ascii_case(&name))
    }

    /// Places a plugin's checked request below the URL. Its text never reaches the parser of hosts.
    /// Also tells whether the node has to decode the response.
    pub(super) fn request(
        &self,
        mut wanted: Request,
        letter: &Letter,
    ) -> Result<(reqwest::Request, bool), String> {
        let terms = wanted.take_terms(letter.sent_ms);
        let key = idempotency_key(terms.key, &letter.idempotency_key);
        let (mut url, mut target) = (self.url.clone(), wanted.path.splitn(2, '?'));
        if let Some(path) = target.next().filter(|path| !path.is_empty()) {
            url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        }
        url.set_query(target.next());
        let method: Method = wanted.method.parse().map_err(|_| "the method is not valid")?;
        let mut headers = self.headers.clone();
        let own = wanted.headers.iter().filter(|(name, _)| !self.sets_header(name));
        let own = own.map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in own.chain([("idempotency-key", &*key)]) {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) = header.ok_or("a header is not valid")?;
            headers.append(name, value);
        }
        // Some servers require it even of an empty body.
        if [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
            headers.insert(CONTENT_LENGTH, wanted.body.len().into());
        }
        let decodes = !headers.contains_key(ACCEPT_ENCODING);
        headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        let mut request = reqwest::Request::new(method, url);
        *request.timeout_mut() = Some(self.settings.timeout_with(terms.timeout_ms));
        *request.headers_mut() = headers;
        *request.body_mut() = Some(wanted.body.into());
        Ok((request, decodes))
    }

    /// The node also fetches the keys of issuers with this.
    #[doc(hidden)]
    pub fn client(&self) -> Result<Client, String> {
        let build = || {
            let builder = Client::builder()
                .tls_backend_preconfigured(self.tls.as_ref().map_or_else(no_trust, Into::into))
                .dns_resolver(SharedLookups)
                .redirect(redirect::Policy::none())
                .no_proxy()
                .http1_only()
                .user_agent("raft-kv")
                .timeout(self.settings.timeout)
                .pool_idle_timeout(IDLE_CONNECTIONS_STAY)
                .pool_max_idle_per_host(self.concurrency);
            builder.build().map_err(explain)
        };
        self.client.get_or_init(build).clone()
    }
}

/// The header's value for a request that may have a key of its own, and has `drawn` otherwise.
pub fn idempotency_key(own: Option<String>, drawn: &[u8]) -> String {
    match own {
        None => hex::encode(drawn),
        Some(key) if key.len() <= MAX_KEY_BYTES && key.is_ascii() => key,
        Some(key) => hex::encode(Sha256::digest(key)),
    }
}

/// The words that follow "the endpoint NAME".
pub(super) fn explain(error: reqwest::Error) -> String {
    let what = if error.is_connect() { "cannot be reached" } else { "gave no full answer" };
    let error: &(dyn Error + 'static) = &error.without_url();
    let cause = iter::successors(Some(error), |&error| cause_of(error)).last().unwrap_or(error);
    let certificate = match cause.downcast_ref() {
        Some(rustls::Error::InvalidCertificate(fault)) => Some(fault),
        _ => None,
    };
    if let Some(CertificateError::Other(OtherError(fault))) = certificate
        && matches!(fault.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
    {
        return format!(
            "{what}: its certificate is that of a CA; make one with `openssl req -x509 -addext \
             basicConstraints=critical,CA:FALSE`, or sign one with this CA"
        );
    }
    let advice = if certificate.is_some() { "; check its `ca` and `url`" } else { "" };
    format!("{what}: {:.200}{advice}", cause.to_string())
}

/// The `source` of an I/O error skips the error that it wraps.
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    }
}

/// Its settings, without the secret ones.
impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, concurrency, .. } = self;
        let EndpointSettings { timeout, retry_statuses, trust_503, .. } = &self.settings;
        let (origin, headers) = (self.url.origin().ascii_serialization(), self.headers.len());
        write!(
            formatter,
            "{name}: {origin}, headers {headers}, timeout {timeout:?}, concurrency {concurrency}, \
             retry-statuses {retry_statuses:?}, trust-503 {trust_503}, calls-in-memory {}",
            self.calls_in_memory
        )?;
        self.interval
            .map_or(Ok(()), |interval| write!(formatter, ", an attempt every {interval:?}"))
    }
}

fn base_url(text: &str) -> Result<Url, String> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !matches!(scheme.as_deref(), Some("http" | "https")) {
        return Err("must start with https:// or http://".into());
    }
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("has a space, or a character that is not ASCII: remove or encode it".into());
    }
    let url = Url::parse(text).map_err(|error| format!("is not valid: {error}"))?;
    let has_user = !url.username().is_empty() || url.password().is_some();
    if has_user || url.query().is_some() || url.fragment().is_some() {
        return Err(
            "cannot have a user, a query or a fragment: put credentials in `headers`".into()
        );
    }
    Ok(url)
}

/// The client requires TLS settings even for plain HTTP.
#[allow(deprecated, reason = "all of the node's TLS uses ring")]
fn no_trust() -> ClientConfig {
    ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports both versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth()
}

/// The client's own resolver takes a blocking thread for each attempt, so a dead name server would
/// leave none for reads.
struct SharedLookups;

impl Resolve for SharedLookups {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            // The client replaces the port 0.
            let address = format!("{}:0", name.as_str());
            let found = Connector::new(None, MAX_TIMEOUT).each_address(&address).await?;
            Ok(Box::new(found.into_iter().map(|(address, _)| address)) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_sdk::http::{Request, calls::Exchange};
    use reqwest::Url;

    #[test]
    fn the_test_kits_encode_a_path_and_a_query_as_a_node_does() {
        for letter in ('\0'..='\x7f').chain(['é']) {
            let request = Request::new("GET", format!("/a{letter}b?c{letter}d"));
            if request.check().is_err() {
                continue;
            }
            let (path, query) = request.path.split_once('?').unwrap();
            let mut url = Url::parse("http://api").unwrap();
            url.set_path(path);
            url.set_query(Some(query));
            let in_kit = Exchange::new("api", (request, 0), false, |_| String::new());
            let on_node = url.as_str().strip_prefix("http://api").unwrap();
            assert_eq!(in_kit.request().path, on_node, "{letter:?}");
        }
    }
}
