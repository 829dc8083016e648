//! The keyspace's configuration: `name=number`, separated by commas or line ends. `#` begins a comment.

use raft_kv_sdk::Failure;

/// gRPC's status code.
const FAILED_PRECONDITION: u32 = 9;
/// Larger numbers lose digits in JSON.
const LARGEST: i64 = 1 << 53;
/// Plain quotes, and those that word processors put in their place.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

#[derive(Default)]
pub(super) struct Config {
    /// Older revisions are compacted automatically; 0 keeps all.
    pub keep_revisions: i64,
    /// A store below this revision skips to it.
    pub min_revision: i64,
}

impl Config {
    /// For commands, which may meet a configuration that was forced.
    pub fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        Self::read(bytes).map_err(|problem| {
            let message = format!(
                "in the keyspace's configuration, {problem}, with `raft-kv-client keyspace configure`"
            );
            Failure::new(FAILED_PRECONDITION, message)
        })
    }

    fn read(bytes: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(bytes);
        let lines = text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.split('\r'));
        let mut config = Config::default();
        for (number, line) in (1_u32..).zip(lines) {
            let line = line.split_once('#').map_or(line, |(before, _)| before);
            for setting in unquoted(line).split(',').map(unquoted).filter(|one| !one.is_empty()) {
                config
                    .set(setting)
                    .map_err(|advice| format!("line {number} has {setting:?}: {advice}"))?;
            }
        }
        Ok(config)
    }

    fn set(&mut self, setting: &str) -> Result<(), &'static str> {
        let (name, number) = setting.split_once('=').unwrap_or((setting, ""));
        let field = match &*unquoted(name).to_ascii_lowercase() {
            "keep-revisions" => &mut self.keep_revisions,
            "min-revision" => &mut self.min_revision,
            _ => return Err("write keep-revisions=N or min-revision=N"),
        };
        let number = unquoted(number).parse().ok().filter(|number| (0..LARGEST).contains(number));
        *field = number.ok_or("give a whole number from 0 and below 2^53, in digits only")?;
        Ok(())
    }
}

raft_kv_sdk::validate_config!(Config::read);

/// The text without spaces, and without one pair of quotes around all of it.
fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inside = |(open, close): (char, char)| {
        text.strip_prefix(open)?.strip_suffix(close).filter(|inner| !inner.contains(close))
    };
    QUOTES.into_iter().find_map(inside).map_or(text, str::trim)
}
