//! An address that others can dial: `host:port`, with an IPv6 host in brackets.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

/// The longest DNS name.
const MAX_NAME_BYTES: usize = 253;

/// The address of one node. Its host is never unspecified, and its port is never 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
}

/// A text that is not an [`Address`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{given:?} is not a usable host:port: {reason}")]
pub struct InvalidAddress {
    given: String,
    reason: &'static str,
}

impl Address {
    /// The host name or IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The host, unless it is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok().map(|ip: IpAddr| ip.to_canonical())
    }

    /// Whether only the same machine can reach it. Names are not resolved.
    pub fn is_loopback(&self) -> bool {
        self.ip().map_or_else(|| self.is_localhost(), |ip| ip.is_loopback())
    }

    /// Whether two addresses are spellings of the same one. Names are not resolved.
    pub fn is_same(&self, other: &Address) -> bool {
        let is_local = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
        let is_same_host = match (self.ip(), other.ip()) {
            (Some(one), Some(another)) => one == another,
            (Some(ip), None) => is_local(ip) && other.is_localhost(),
            (None, Some(ip)) => is_local(ip) && self.is_localhost(),
            (None, None) => self.host.eq_ignore_ascii_case(&other.host),
        };
        is_same_host && self.port == other.port
    }

    fn is_localhost(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
    }
}

/// Whether a text is an address on loopback.
pub fn is_loopback(address: &str) -> bool {
    address.parse::<Address>().is_ok_and(|address| address.is_loopback())
}

/// Writes `host:port`, with an IPv6 host in brackets.
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&host_and_port(&self.host, self.port))
    }
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        parse(text)
            .map_err(|reason| InvalidAddress { given: text.chars().take(80).collect(), reason })
    }
}

fn parse(text: &str) -> Result<Address, &'static str> {
    if text.contains("://") {
        return Err("leave the scheme out");
    }
    let (host, port) =
        text.rsplit_once(':').filter(|_| !text.ends_with(']')).ok_or("the port is missing")?;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) if host.parse::<Ipv6Addr>().is_ok() => host,
        Some(_) => return Err("brackets must hold an IPv6 address without a zone"),
        None if host.contains(':') => return Err("write IPv6 in brackets, such as [::1]:5001"),
        None if host.parse::<Ipv4Addr>().is_ok() || is_name(host) => host,
        None => return Err("the host must be a DNS name or an IP address"),
    };
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    let port = port.parse::<u16>().ok().filter(|port| is_number && *port != 0);
    let address =
        Address { host: host.to_owned(), port: port.ok_or("the port must be 1 to 65535")? };
    match address.ip() {
        Some(ip) if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
            Err("the host must be the address of one machine")
        }
        _ => Ok(address),
    }
}

/// Resolvers read a host of only digits and dots, such as `0` or `127.1`, as an IPv4 address.
fn is_name(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.bytes().all(is_allowed)
    };
    host.len() <= MAX_NAME_BYTES
        && host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
        && !host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_written_as_it_was_read() {
        for text in ["10.0.0.1:1", "[::1]:5001", "[fd77::2]:65535", "kv-0.kv.svc.:80", "a_b:9"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn an_address_that_cannot_be_dialled_is_refused_with_the_reason() {
        for (text, reason) in [
            ("nowhere", "port is missing"),
            ("[::1]", "port is missing"),
            ("a:0", "1 to 65535"),
            ("a:+1", "1 to 65535"),
            ("a:65536", "1 to 65535"),
            (":1", "DNS name"),
            ("0:1", "DNS name"),
            ("a b:1", "DNS name"),
            ("http://a:1", "scheme"),
            ("::1:5001", "in brackets"),
            ("[fe80::1%lo]:1", "zone"),
            ("0.0.0.0:1", "one machine"),
            ("[::]:1", "one machine"),
            ("[::ffff:0.0.0.0]:1", "one machine"),
            ("224.0.0.1:1", "one machine"),
        ] {
            let error = text.parse::<Address>().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn spellings_of_one_address_are_the_same() {
        let same = |one: &str, other: &str| {
            one.parse::<Address>().unwrap().is_same(&other.parse().unwrap())
        };
        assert!(same("localhost:1", "127.0.0.1:1") && same("[0::1]:1", "[::1]:1"));
        assert!(!same("localhost:1", "127.0.0.2:1") && !same("a:1", "a:2"));
        assert!(is_loopback("127.0.0.2:1") && is_loopback("LOCALHOST:1") && !is_loopback("a:1"));
    }
}
