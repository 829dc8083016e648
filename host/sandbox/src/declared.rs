//! The manifest's keys `protocol` and `slots`: how nodes serve a plugin.
//!
//! Releases before feature level 4 ignore them, so a stored module can have any values there. An invalid one
//! is therefore ignored, and never keeps a module from loading.

use super::{abi, sections::custom_section};

/// An API whose requests nodes encode as a plugin's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// The key-value API.
    Kv,
    /// The API of etcd. All its data lie in one slot.
    Etcd,
}

impl Protocol {
    /// The protocol of this name. A plugin of the same name always has it.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Kv, Self::Etcd].into_iter().find(|protocol| protocol.name() == name)
    }

    /// Its name in a manifest.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::Etcd => "etcd",
        }
    }

    fn slots(self) -> Option<u32> {
        (self == Self::Etcd).then_some(1)
    }
}

/// A module's protocol and slots, from its manifest's keys or its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// The API that serves it, besides commands and queries.
    pub protocol: Option<Protocol>,
    /// The number of slots of a new keyspace whose creation names none.
    pub slots: Option<u32>,
    /// Why a key is ignored.
    pub fault: Option<&'static str>,
}

impl Declared {
    /// The most slots of a keyspace.
    pub const MAX_SLOTS: u32 = 16_384;

    /// Reads a module's manifest.
    pub fn of(module: &[u8]) -> Self {
        let section = custom_section(module, abi::MANIFEST_SECTION).unwrap_or_default();
        Self::parse(&String::from_utf8_lossy(section))
    }

    /// The meaning of a plugin's name alone.
    pub fn of_name(name: &str) -> Self {
        let protocol = Protocol::named(name);
        let slots = protocol.and_then(Protocol::slots);
        Declared { protocol, slots, fault: None }
    }

    fn parse(manifest: &str) -> Self {
        let value = |key: &str| manifest.split('\n').find_map(|line| line.strip_prefix(key));
        let (protocol_text, slots_text) = (value("protocol="), value("slots="));
        let by_name = Self::of_name(value("name=").unwrap_or_default());
        let protocol = by_name.protocol.or(protocol_text.and_then(Protocol::named));
        let slots = slots_text.and_then(|text| text.parse().ok());
        let slots = slots.filter(|slots| (1..=Self::MAX_SLOTS).contains(slots));
        let fault = if protocol_text.is_some() && protocol_text != protocol.map(Protocol::name) {
            Some(
                "the manifest's `protocol` has no effect: it must be `kv` or `etcd`, and a plugin \
                 with one of these names keeps its own",
            )
        } else if slots_text.is_some() && slots.is_none() {
            Some("the manifest's `slots` has no effect: it must be a number from 1 to 16384")
        } else {
            None
        };
        let slots = slots.or(protocol.and_then(Protocol::slots));
        Declared { protocol, slots, fault }
    }
}

#[cfg(test)]
mod tests {
    use super::{Declared, Protocol::*};

    #[test]
    fn names_keep_their_meaning_and_invalid_values_are_ignored() {
        // The protocol, the slots, and whether a key is ignored.
        for (lines, expected) in [
            ("name=a", (None, None, false)),
            ("name=kv", (Some(Kv), None, false)),
            ("name=etcd", (Some(Etcd), Some(1), false)),
            ("name=etcd\nprotocol=etcd\nslots=1", (Some(Etcd), Some(1), false)),
            ("name=kv\nprotocol=etcd", (Some(Kv), None, true)),
            ("name=kv\nslots=4", (Some(Kv), Some(4), false)),
            ("name=a\nprotocol=etcd", (Some(Etcd), Some(1), false)),
            ("name=a\nprotocol=mqtt", (None, None, true)),
            ("name=a\nslots=0", (None, None, true)),
            ("name=a\nslots=16385", (None, None, true)),
        ] {
            let Declared { protocol, slots, fault } = Declared::parse(lines);
            assert_eq!((protocol, slots, fault.is_some()), expected, "{lines}");
        }
    }
}
