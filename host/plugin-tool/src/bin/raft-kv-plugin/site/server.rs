//! Serves `dev`'s page from memory, and signs a token for any name. It listens only on loopback.

use std::{
    collections::BTreeMap,
    io,
    net::TcpListener,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use axum::{
    Router,
    extract::{Query, State},
    response::{IntoResponse, Response},
    routing::get,
};
use http::{HeaderMap, StatusCode, Uri, header};
use parking_lot::Mutex;
use raft_kv_plugin_tool::page::Files;
use serde_json::json;

use crate::{Failure, deploy};

/// The issuer and the audience of its tokens.
pub(super) const ISSUER: &str = "raft-kv-plugin-dev";
const USUAL_PORT: u16 = 8000;
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

pub(super) struct Server {
    pub(super) port: u16,
    node_port: u16,
    /// Drawn for each run.
    pub(super) secret: String,
    pub(super) content: Mutex<Content>,
}

#[derive(Default)]
pub(super) struct Content {
    pub(super) keyspace: String,
    pub(super) files: Files,
}

type Answer = Result<(String, Vec<u8>), (StatusCode, &'static str)>;

impl Server {
    /// It runs until the process ends.
    pub(super) fn start(port: Option<u16>, node_port: u16) -> Result<Arc<Self>, Failure> {
        let failed = |error: io::Error| {
            Failure::Here(format!(
                "cannot serve the page ({error}): choose a port with --page-port"
            ))
        };
        let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
        let listener = match port {
            Some(port) => bind(port),
            None if node_port == USUAL_PORT => bind(0),
            None => bind(USUAL_PORT).or_else(|_| bind(0)),
        };
        let (listener, runtime) = (listener.map_err(failed)?, deploy::runtime()?);
        listener.set_nonblocking(true).map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        let listener = runtime
            .block_on(async { tokio::net::TcpListener::from_std(listener) })
            .map_err(failed)?;
        let secret = hex::encode(rand::random::<[u8; 32]>());
        let server = Arc::new(Server { port, node_port, secret, content: Mutex::default() });
        let routes = Router::new().fallback(get(respond)).with_state(server.clone());
        thread::spawn(move || runtime.block_on(async { axum::serve(listener, routes).await }));
        Ok(server)
    }

    pub(super) fn hosts(&self) -> [String; 2] {
        let port = if self.port == 80 { String::new() } else { format!(":{}", self.port) };
        ["127.0.0.1", "localhost"].map(|name| format!("{name}{port}"))
    }

    /// The parameters other than `user` become claims.
    fn token(&self, mut parameters: BTreeMap<String, String>) -> Answer {
        let user = parameters.remove("user").filter(|user| !user.is_empty());
        let user = user.ok_or((StatusCode::BAD_REQUEST, "name the end user: ?user=NAME\n"))?;
        let expiry = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + TOKEN_LIFETIME;
        let mut claims = json!({"iss": ISSUER, "aud": ISSUER, "sub": user, "name": user, "exp": expiry.as_secs()});
        for (name, value) in parameters {
            claims[name] = value.into();
        }
        Ok(("text/plain".to_owned(), raft_kv::sign_token(&self.secret, &claims).into_bytes()))
    }

    /// The page's own `config.json`, with the node and the keyspace of `dev`.
    fn config(&self) -> Answer {
        let content = self.content.lock();
        let own = content.files.get(Path::new("config.json")).map_or(&b"{}"[..], Vec::as_slice);
        let own = raft_kv_text::decode(own).ok().and_then(|text| serde_json::from_str(&text).ok());
        let mut config = own
            .filter(serde_json::Value::is_object)
            .ok_or((StatusCode::INTERNAL_SERVER_ERROR, "web/config.json is not a JSON object\n"))?;
        config["nodes"] = json!([format!("http://127.0.0.1:{}", self.node_port)]);
        config["keyspace"] = json!(content.keyspace);
        Ok(("application/json".to_owned(), config.to_string().into_bytes()))
    }

    fn file(&self, path: &str) -> Answer {
        let index = if path.ends_with('/') { "index.html" } else { "" };
        let name = percent_encoding::percent_decode_str(path.trim_start_matches('/'));
        let name = format!("{}{index}", name.decode_utf8_lossy());
        let bytes = self.content.lock().files.get(Path::new(&name)).cloned();
        let missing = "the page has no such file, or is not built yet: see the output of dev\n";
        Ok((media_type(&name), bytes.ok_or((StatusCode::NOT_FOUND, missing))?))
    }
}

async fn respond(
    State(server): State<Arc<Server>>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    // A foreign site can point a name of its own at loopback.
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let answer = match uri.path() {
        _ if !host.is_some_and(is_local) => {
            Err((StatusCode::FORBIDDEN, "the host must be 127.0.0.1 or localhost\n"))
        }
        "/dev/token" => server.token(parameters),
        "/config.json" => server.config(),
        path => server.file(path),
    };
    let rules = [(header::CACHE_CONTROL, "no-store"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (rules, answer.map(|(kind, body)| ([(header::CONTENT_TYPE, kind)], body))).into_response()
}

/// Whether an origin or a host is this machine.
pub(super) fn is_local(place: &str) -> bool {
    let uri = place.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default();
    matches!(host, "localhost" | "127.0.0.1" | "[::1]") || host.ends_with(".localhost")
}

fn media_type(name: &str) -> String {
    let kind = mime_guess::from_path(name).first_or_octet_stream();
    let charset = if kind.type_() == "text" { "; charset=utf-8" } else { "" };
    format!("{kind}{charset}")
}
