//! The table `[traces]`.

use tonic::transport::Endpoint;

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
    let endpoint = sources.optional::<String>("traces.endpoint", None, "no traces")?;
    let Ratio(sample_ratio) = sources.get("traces.sample-ratio", Ratio(DEFAULT_SAMPLE_RATIO))?;
    let endpoint = endpoint.map(parse_endpoint).transpose()?;
    Ok(endpoint.map(|endpoint| TraceSettings { endpoint, sample_ratio }))
}

fn parse_endpoint(url: String) -> Result<Endpoint, String> {
    let is_plain = |endpoint: &Endpoint| {
        let uri = endpoint.uri();
        let has_password = uri.authority().is_some_and(|host| host.as_str().contains('@'));
        uri.scheme_str() == Some("http")
            && uri.port().is_some()
            && uri.path() == "/"
            && !has_password
    };
    Endpoint::from_shared(url).ok().filter(is_plain).ok_or_else(|| {
        "traces.endpoint must be the OTLP/gRPC port of a collector, such as http://127.0.0.1:4317; \
         for TLS or credentials, run a collector beside the node"
            .to_owned()
    })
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
        for url in
            ["otel:4317", "https://a:1", "http://a", "http://a:1/v1/traces", "http://u:p@a:1"]
        {
            assert!(load(url, "").unwrap_err().contains("such as http://127.0.0.1:4317"), "{url}");
        }
        for ratio in ["-0.1", "1.1", "NaN", "half"] {
            assert!(load("", ratio).unwrap_err().contains("from 0 to 1"), "{ratio}");
        }
    }
}
