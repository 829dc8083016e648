//! The keyspace's configuration: `name=number`, separated by commas or line ends.

use raft_kv_sdk::Failure;

/// gRPC's status code.
const FAILED_PRECONDITION: u32 = 9;
/// Larger numbers lose digits in JSON.
const LARGEST: i64 = 1 << 53;

#[derive(Default)]
pub(super) struct Config {
    /// Older revisions are compacted automatically; 0 keeps all.
    pub keep_revisions: i64,
    /// A store below this revision skips to it.
    pub min_revision: i64,
}

impl Config {
    pub fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        let text = String::from_utf8_lossy(bytes);
        let settings = text.trim_start_matches('\u{feff}').split([',', '\n']).map(str::trim);
        let mut config = Config::default();
        for setting in settings.filter(|setting| !setting.is_empty()) {
            let (name, number) = setting.split_once('=').unwrap_or((setting, ""));
            let number = number.trim().parse().ok().filter(|number| (0..LARGEST).contains(number));
            match (name.trim(), number) {
                ("keep-revisions", Some(number)) => config.keep_revisions = number,
                ("min-revision", Some(number)) => config.min_revision = number,
                _ => {
                    let message = format!(
                        "the keyspace's configuration has {setting:?}: write keep-revisions=N or \
                         min-revision=N, with `raft-kv-client keyspace configure`"
                    );
                    return Err(Failure::new(FAILED_PRECONDITION, message));
                }
            }
        }
        Ok(config)
    }
}
