//! An HTTP service on 127.0.0.1 for plugins to call.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::{Arc, Mutex, Weak},
    thread,
};

use raft_kv_sdk::http::{Request, Response};
use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivateKeyDer};
use tempfile::TempDir;

use crate::ReservedPort;

type Answer = dyn Fn(&Request) -> Option<Response> + Send + Sync;

/// Records each request and answers it by a closure, until it is dropped.
pub struct MockEndpoint {
    state: Arc<State>,
    // Dropped after `state`, so that the listener finds it gone.
    port: Listening,
    folder: TempDir,
}

struct State {
    answer: Box<Answer>,
    requests: Mutex<Vec<Request>>,
    tls: Option<Arc<ServerConfig>>,
}

struct Listening(ReservedPort);

impl Drop for Listening {
    fn drop(&mut self) {
        let _ = TcpStream::connect(self.0.address());
    }
}

impl MockEndpoint {
    /// `answer` runs on the connection's own thread and may block. `None` closes the connection
    /// without a response.
    pub fn start(answer: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static) -> Self {
        Self::listen(Box::new(answer), None)
    }

    /// The same over TLS, with the certificate in [`Self::ca`].
    pub fn start_tls(
        answer: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
    ) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        #[allow(deprecated, reason = "ring is the only provider")]
        let config = ServerConfig::builder().with_no_client_auth();
        let config = config.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let mock = Self::listen(Box::new(answer), Some(Arc::new(config)));
        fs::write(mock.ca(), made.cert.pem()).unwrap();
        mock
    }

    fn listen(answer: Box<Answer>, tls: Option<Arc<ServerConfig>>) -> Self {
        let port = ReservedPort::take();
        // A child of another thread holds the socket that tried the port until it starts its program.
        let bind = || TcpListener::bind(port.address()).ok();
        let listener = crate::wait_for("the port", std::time::Duration::from_secs(30), bind);
        let state = Arc::new(State { answer, requests: Mutex::default(), tls });
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(tls) = weak.upgrade().map(|state| state.tls.clone()) else { return };
                let weak = weak.clone();
                thread::spawn(move || match tls {
                    Some(tls) => {
                        serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream), &weak)
                    }
                    None => serve(stream, &weak),
                });
            }
        });
        Self { state, port: Listening(port), folder: TempDir::new().unwrap() }
    }

    pub fn url(&self) -> String {
        let scheme = if self.state.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.port.0.address())
    }

    pub fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Writes a file for `--endpoints-file` in which this is the endpoint `name`, and gives its
    /// path. `settings` are further lines, such as `timeout = "1s"`.
    pub fn file(&self, name: &str, settings: &str) -> String {
        let path = self.folder.path().join(format!("{name}.toml"));
        fs::write(&path, format!("[endpoints.{name}]\nurl = \"{}\"\n{settings}\n", self.url()))
            .unwrap();
        path.display().to_string()
    }

    /// All requests so far, in the order of arrival, also those that are not answered yet.
    pub fn requests(&self) -> Vec<Request> {
        self.state.requests.lock().unwrap().clone()
    }
}

fn serve(stream: impl Read + Write, state: &Weak<State>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream)?;
        let state = state.upgrade()?;
        state.requests.lock().unwrap().push(request.clone());
        let mut response = (state.answer)(&request)?;
        if response.header("content-length").is_none() {
            response.headers.push(("content-length".into(), response.body.len().to_string()));
        }
        let mut bytes = format!("HTTP/1.1 {} Mock\r\n", response.status).into_bytes();
        for (name, value) in &response.headers {
            write!(bytes, "{name}: {value}\r\n").unwrap();
        }
        bytes.extend(b"\r\n".iter().chain(&response.body));
        stream.get_mut().write_all(&bytes).ok()?;
        stream.get_mut().flush().ok()?;
    }
}

fn read_request(stream: &mut impl BufRead) -> Option<Request> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_until(b'\n', &mut head).ok().filter(|&read| read > 0)?;
    }
    let mut headers = [httparse::EMPTY_HEADER; 256];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(&head).ok()?;
    let mut request = Request::new(parsed.method?, parsed.path?);
    for header in parsed.headers {
        request = request.with_header(header.name, String::from_utf8_lossy(header.value));
    }
    request.body = vec![0; request.header("content-length").unwrap_or("0").parse().ok()?];
    stream.read_exact(&mut request.body).ok()?;
    Some(request)
}
