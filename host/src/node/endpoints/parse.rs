//! The format of the file of endpoints.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    time::Duration,
};

use raft_kv_client::duration;
use raft_kv_service::Endpoint;
use raft_kv_tls::ClientTls;
use toml::de::DeTable;

use crate::ingress::toml_file::{self, Fault, Value, at, cas, number, string, table};

const MAX_ENDPOINTS: usize = 256;
const SHAPE: &str = "write each endpoint as a table [endpoints.NAME] with a line url = \"…\"";
const KEYS: &str = "unknown key: an endpoint has url, headers, ca, timeout, concurrency, rate, \
                    calls-in-memory, retry-statuses and trust-503";

#[derive(Default)]
pub(super) struct File {
    pub(super) endpoints: Vec<Endpoint>,
    /// By their files. `None` stands for the system's.
    pub(super) cas: BTreeMap<Option<PathBuf>, ClientTls>,
}

pub(super) fn read(path: &Path) -> Result<File, String> {
    toml_file::read(path, parse)
}

fn parse(top: &DeTable<'_>, folder: &Path) -> Result<File, Fault> {
    if let Some(key) = top.keys().find(|key| key.get_ref() != "endpoints") {
        return Err(at(key, SHAPE));
    }
    // An empty file is more likely a failed write than a decision.
    let all = top.get("endpoints");
    let all = all.ok_or_else(|| (0, format!("{SHAPE}; for none, write only [endpoints]")))?;
    let mut file = File::default();
    for (name, value) in table(all, SHAPE)? {
        if file.endpoints.len() == MAX_ENDPOINTS {
            return Err(at(name, format!("a node has at most {MAX_ENDPOINTS} endpoints")));
        }
        let settings = table(value, SHAPE)?;
        let url = settings.get("url").ok_or_else(|| at(name, SHAPE))?;
        let mut endpoint =
            Endpoint::new(name.get_ref(), string(url)?).map_err(|rule| at(url, rule))?;
        for (key, value) in settings {
            set(&mut endpoint, key.get_ref(), value)?;
        }
        match (endpoint.uses_tls(), settings.get("ca")) {
            (true, ca) => {
                let path = ca.map(string).transpose()?.map(|ca| folder.join(ca));
                endpoint.set_tls(file.ca(path).map_err(|rule| at(ca.unwrap_or(url), rule))?);
            }
            (false, Some(ca)) => return Err(at(ca, "ca requires a URL with https://")),
            (false, None) => {}
        }
        file.endpoints.push(endpoint);
    }
    Ok(file)
}

impl File {
    fn ca(&mut self, path: Option<PathBuf>) -> Result<&ClientTls, String> {
        let new = match self.cas.entry(path) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(new) => new,
        };
        let tls = cas(new.key().as_deref())?;
        Ok(new.insert(tls))
    }
}

fn set(endpoint: &mut Endpoint, key: &str, value: &Value<'_>) -> Result<(), Fault> {
    let here = |rule: String| at(value, rule);
    match key {
        "url" | "ca" => Ok(()),
        "headers" => {
            let headers = table(value, "write headers = { Name = \"value\" }")?;
            headers.iter().try_for_each(|(name, value)| {
                endpoint.add_header(name.get_ref(), string(value)?).map_err(|rule| at(name, rule))
            })
        }
        "timeout" => {
            let timeout = string(value).ok().and_then(|text| duration::parse(text).ok());
            let timeout = timeout.ok_or_else(|| at(value, "write a timeout such as \"10s\""))?;
            endpoint.set_timeout(timeout).map_err(here)
        }
        "concurrency" => endpoint.set_concurrency(number(value)?).map_err(here),
        "calls-in-memory" | "calls_in_memory" => {
            endpoint.set_calls_in_memory(number(value)?).map_err(here)
        }
        "rate" => {
            let rate = string(value).ok().and_then(rate_of);
            let (attempts, per) = rate.ok_or_else(|| {
                at(value, "write a rate with its unit, such as \"100/s\", \"600/m\" or \"50/10s\"")
            })?;
            endpoint.set_rate(attempts, per).map_err(here)
        }
        "retry-statuses" | "retry_statuses" => {
            let statuses = value.get_ref().as_array();
            let statuses = statuses.ok_or_else(|| at(value, "write a list such as [404, 423]"))?;
            statuses
                .iter()
                .try_for_each(|one| endpoint.add_retry_status(number(one)?).map_err(here))
        }
        "trust-503" | "trust_503" => {
            let is_trusted = value.get_ref().as_bool();
            endpoint.set_trust_503(is_trusted.ok_or_else(|| at(value, "write true or false"))?);
            Ok(())
        }
        _ => Err(at(value, KEYS)),
    }
}

fn rate_of(text: &str) -> Option<(u32, Duration)> {
    let (attempts, per) = text.split_once('/')?;
    let one = if per.trim().starts_with(|first: char| first.is_ascii_digit()) { "" } else { "1" };
    let per = duration::parse(&format!("{one}{}", per.trim())).ok().filter(|it| !it.is_zero())?;
    Some((attempts.trim().parse().ok()?, per))
}
