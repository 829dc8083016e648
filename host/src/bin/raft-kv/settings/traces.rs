//! The table `[traces]`.

use std::path::PathBuf;

use raft_kv_tls::ClientTls;
use tonic::transport::{Endpoint, Uri};

use super::{sources::Sources, value::Setting};
use crate::traces::TraceSettings;

const DEFAULT_SAMPLE_RATIO: f64 = 0.001;

/// A number from 0 to 1.
struct Ratio(f64);

impl Setting for Ratio {
    fn parse(text: &str) -> Result<Self, String> {
        let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.map(Ratio).ok_or_else(|| format!("{text:?} is not a number from 0 to 1"))
    }

    fn to_toml(&self) -> String {
        self.0.to_string()
    }
}

/// None if the node does not trace.
pub(super) fn traces(sources: &mut Sources) -> Result<Option<TraceSettings>, String> {
    let url = sources.optional::<String>("traces.endpoint", None, "no traces")?;
    let ca = sources.optional::<PathBuf>("traces.ca", None, "the system's CAs")?;
    let Ratio(sample_ratio) = sources.get("traces.sample-ratio", Ratio(DEFAULT_SAMPLE_RATIO))?;
    let Some(url) = url else { return Ok(None) };
    let (endpoint, has_tls) = parse_endpoint(&url).ok_or(
        "traces.endpoint must be the OTLP/gRPC port of a collector, such as http://127.0.0.1:4317 \
         or https://otel:4317; for credentials, run a collector beside the node",
    )?;
    if ca.is_some() && !has_tls {
        return Err("traces.ca requires a traces.endpoint that begins with https://".to_owned());
    }
    let tls = has_tls.then(|| ClientTls::from_files(ca.as_deref(), None)).transpose();
    let tls = tls.map_err(|error| format!("traces.ca: {error}"))?;
    Ok(Some(TraceSettings { url, endpoint, tls, sample_ratio }))
}

/// The endpoint with the scheme `http`, and whether the URL asks for TLS.
fn parse_endpoint(url: &str) -> Option<(Endpoint, bool)> {
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.path() == "/")?;
    let has_tls = match uri.scheme_str()? {
        "http" => false,
        "https" => true,
        _ => return None,
    };
    let address = uri.authority().filter(|at| at.port().is_some() && !at.as_str().contains('@'))?;
    Some((Endpoint::from_shared(format!("http://{address}")).ok()?, has_tls))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(endpoint: &str, ratio: &str) -> Result<Option<f64>, String> {
        let variables =
            [("RAFT_KV_TRACES_ENDPOINT", endpoint), ("RAFT_KV_TRACES_SAMPLE_RATIO", ratio)];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        Ok(traces(&mut Sources::new(variables.into()))?.map(|settings| settings.sample_ratio))
    }

    #[test]
    fn only_an_endpoint_turns_traces_on() {
        assert_eq!(load("", "1"), Ok(None));
        assert_eq!(load("http://otel:4317", ""), Ok(Some(DEFAULT_SAMPLE_RATIO)));
        assert_eq!(load("http://[::1]:4317/", "0.5"), Ok(Some(0.5)));
    }

    #[test]
    fn a_wrong_endpoint_or_ratio_is_refused() {
        for url in ["otel:4317", "grpc://a:1", "http://a", "http://a:1/v1/traces", "http://u:p@a:1"]
        {
            assert!(load(url, "").unwrap_err().contains("such as http://127.0.0.1:4317"), "{url}");
        }
        for ratio in ["-0.1", "1.1", "NaN", "half"] {
            assert!(load("", ratio).unwrap_err().contains("from 0 to 1"), "{ratio}");
        }
    }

    #[test]
    fn a_ca_requires_https_and_a_file() {
        let refusal = |endpoint: &str| {
            let variables =
                [("RAFT_KV_TRACES_ENDPOINT", endpoint), ("RAFT_KV_TRACES_CA", "/missing/ca.crt")];
            let variables = variables.map(|(name, value)| (name.into(), value.into()));
            traces(&mut Sources::new(variables.into())).unwrap_err()
        };
        assert!(refusal("http://a:1").contains("begins with https://"));
        assert!(refusal("https://a:1").starts_with("traces.ca: /missing/ca.crt"));
    }
}
