//! The default health checks of load balancers follow readiness, and need no credentials.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use raft_kv_tests::{ClusterOptions, NodeOptions, ReservedPort, wait_for};

const PATIENCE: Duration = Duration::from_secs(60);

fn status(address: SocketAddr, head: &str) -> u16 {
    let mut stream = wait_for("the port", PATIENCE, || TcpStream::connect(address).ok());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
    let line = BufReader::new(stream).lines().next().unwrap().unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn default_health_checks_follow_readiness() {
    let users = tempfile::NamedTempFile::new().unwrap();
    fs::write(&users, "[users]\n").unwrap();
    let etcd = [(); 2].map(|()| ReservedPort::take());
    let [ready, waiting] = etcd.each_ref().map(|port| {
        let options = NodeOptions::new().shards(1).arg("--auth-file").arg(users.path());
        options.arg(format!("--etcd-ports=e={}", port.address().port()))
    });
    let mut waiting = ClusterOptions::new().node(waiting).create();
    waiting.launch(0);
    let ready = ready.start();
    let main = [ready.address(), waiting.node(0).address()];
    let etcd = etcd.each_ref().map(ReservedPort::address);
    for (ports, head, expected) in [
        (main, "OPTIONS / HTTP/1.0", [200, 503]),
        (main, "OPTIONS * HTTP/1.0", [200, 503]),
        (main, "HEAD / HTTP/1.0", [200, 503]),
        (main, "GET / HTTP/1.1\r\nhost: 127.0.0.1", [200, 503]),
        (main, "OPTIONS /readyz HTTP/1.0", [200, 503]),
        (main, "HEAD /readyz HTTP/1.0", [200, 503]),
        (main, "OPTIONS /healthz HTTP/1.0", [200, 200]),
        (etcd, "OPTIONS / HTTP/1.0", [200, 503]),
        (main, "OPTIONS /health HTTP/1.0", [200, 503]),
        (etcd, "OPTIONS /health HTTP/1.0", [200, 503]),
        // This describes the port's keyspace, which does not exist.
        (etcd, "GET /livez HTTP/1.0", [503, 503]),
        (main, "OPTIONS /kv/a HTTP/1.0", [401, 401]),
        (main, "POST / HTTP/1.0", [401, 401]),
        (main, "OPTIONS / HTTP/1.1\r\nhost: localhost\r\norigin: http://a.example", [403, 403]),
    ] {
        assert_eq!(ports.map(|port| status(port, head)), expected, "{head}");
    }
}
