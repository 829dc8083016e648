//! One endpoint: its checked settings, its HTTP client, and the requests that it gets.

use std::{error::Error, fmt, iter, sync::OnceLock, time::Duration};

use raft_kv_sdk::http::{Request, is_set_by_node};
use raft_kv_tls::{ClientTls, Connector};
use reqwest::{
    Client, Method, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue},
    redirect,
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};

use super::MAX_CALLS;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TIMEOUT: Duration = Duration::from_secs(300);
const DEFAULT_CONCURRENCY: usize = 32;
const MAX_HEADERS: usize = 32;
const IDLE_CONNECTIONS_STAY: Duration = Duration::from_secs(15);

/// An HTTP service that plugins can call. A method's error states the rule, and never quotes
/// the value.
pub struct Endpoint {
    pub(super) name: String,
    url: Url,
    headers: HeaderMap,
    tls: Option<ClientTls>,
    pub(super) timeout: Duration,
    pub(super) concurrency: usize,
    pub(super) retry_statuses: Vec<u16>,
    /// Made for the first call.
    client: OnceLock<Result<Client, String>>,
}

impl Endpoint {
    pub(in crate::service) fn check_name(name: &str) -> Result<(), String> {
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
            timeout: DEFAULT_TIMEOUT,
            concurrency: DEFAULT_CONCURRENCY,
            retry_statuses: Vec::new(),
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
        self.timeout = timeout;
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

    /// Repeats calls after this status too.
    pub fn add_retry_status(&mut self, status: usize) -> Result<(), String> {
        if !(300..600).contains(&status) {
            return Err("a status to retry must be 300 to 599".into());
        }
        self.retry_statuses.push(status as u16);
        Ok(())
    }

    /// Whether the operator sets this header. Many servers read `_` as `-`.
    pub(super) fn sets_header(&self, name: &str) -> bool {
        let name = name.replace('_', "-");
        self.headers.keys().any(|own| own.as_str().replace('_', "-").eq_ignore_ascii_case(&name))
    }

    /// Places a plugin's checked request below the URL. Its text never reaches the parser of hosts.
    pub(super) fn request(&self, wanted: Request, key: &str) -> Result<reqwest::Request, String> {
        let (mut url, mut target) = (self.url.clone(), wanted.path.splitn(2, '?'));
        if let Some(path) = target.next().filter(|path| !path.is_empty()) {
            url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        }
        url.set_query(target.next());
        let method: Method = wanted.method.parse().map_err(|_| "the method is not valid")?;
        let mut headers = self.headers.clone();
        let own = wanted.headers.iter().filter(|(name, _)| !self.sets_header(name));
        let own = own.map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in own.chain([("idempotency-key", key)]) {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) = header.ok_or("a header is not valid")?;
            headers.append(name, value);
        }
        // Some servers require it even of an empty body.
        if [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
            headers.insert(CONTENT_LENGTH, wanted.body.len().into());
        }
        let mut request = reqwest::Request::new(method, url);
        *request.headers_mut() = headers;
        *request.body_mut() = Some(wanted.body.into());
        Ok(request)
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
                .timeout(self.timeout)
                .pool_idle_timeout(IDLE_CONNECTIONS_STAY)
                .pool_max_idle_per_host(self.concurrency);
            builder.build().map_err(|error| self.explain(error))
        };
        self.client.get_or_init(build).clone()
    }

    /// The words that follow "the endpoint NAME".
    pub(super) fn explain(&self, error: reqwest::Error) -> String {
        if error.is_timeout() {
            return format!("did not answer within {:?}", self.timeout);
        }
        let what = if error.is_connect() { "cannot be reached" } else { "gave no full answer" };
        let error: &(dyn Error + 'static) = &error.without_url();
        let cause = iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
        let cause = cause.to_string();
        let advice = if cause.contains("certificate") { "; check its `ca` and `url`" } else { "" };
        format!("{what}: {cause:.200}{advice}")
    }
}

/// Its settings, without the secret ones.
impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, timeout, concurrency, retry_statuses, .. } = self;
        let (origin, headers) = (self.url.origin().ascii_serialization(), self.headers.len());
        write!(
            formatter,
            "{name}: {origin}, headers {headers}, timeout {timeout:?}, concurrency {concurrency}, \
             retry-statuses {retry_statuses:?}"
        )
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
