//! Chooses the shard that runs a new version first, and says how much of the keyspace it is.

use std::{convert::Infallible, time::Duration};

use raft_kv_client::{Error, RaftKVClient, SlotRange, duration};
use raft_kv_proto::slot_of;
use serde::Serialize;
use tokio::time::sleep;

use super::{CHECK, Deploy, Switch, sample_keys};
use crate::{Failure, output::warn, say};

/// The objects of each type that are listed to find some on each shard.
const LISTED_OBJECTS: u32 = 10_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// A shard, and its share of the keyspace.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Canary {
    pub(super) shard: String,
    slots_percent: u64,
    /// None until all shards have counted their data, and for an empty keyspace.
    data_percent: Option<u64>,
    /// Whether it has more than half of the slots or of the data.
    is_most: bool,
    #[serde(skip)]
    has_data: bool,
    /// Keys of its objects.
    #[serde(skip)]
    keys: Vec<String>,
}

/// The name and the size of a shard.
struct Shard<'a> {
    name: &'a str,
    slots: &'a [SlotRange],
    data_bytes: Option<u64>,
}

/// The size of a keyspace.
struct Whole {
    slots: u32,
    data_bytes: Option<u64>,
}

impl Canary {
    /// `listed` has the keys of objects on any shard.
    fn of(shard: &Shard<'_>, whole: &Whole, listed: &[String]) -> Self {
        let slots: u64 = shard.slots.iter().map(|range| u64::from(range.end - range.start)).sum();
        let percent = |part: u64, all: u64| (all > 0).then(|| (part * 100).div_ceil(all));
        let slots_percent = percent(slots, whole.slots.into()).unwrap_or(100);
        let data = shard.data_bytes.zip(whole.data_bytes);
        let data_percent = data.and_then(|(part, all)| percent(part, all));
        let keys = Vec::from_iter(listed.iter().filter(|key| holds(shard, whole, key)).cloned());
        Canary {
            shard: shard.name.to_owned(),
            slots_percent,
            data_percent,
            is_most: slots_percent.max(data_percent.unwrap_or(0)) > 50,
            // A shard whose objects were deleted may still have rows.
            has_data: if listed.is_empty() { shard.data_bytes > Some(0) } else { !keys.is_empty() },
            keys,
        }
    }

    /// An empty shard would test nothing, so the smallest shard with data comes first.
    fn rank(&self) -> (bool, u64) {
        (!self.has_data, self.slots_percent.max(self.data_percent.unwrap_or(0)))
    }

    fn share(&self) -> String {
        let data = self.data_percent.map(|percent| format!(" and {percent} % of the data"));
        format!("{} % of the slots{}", self.slots_percent, data.unwrap_or_default())
    }

    /// Has the plugin read its stored objects, so that a canary without traffic has evidence. The nodes count
    /// the outcomes.
    pub(super) async fn probe(canary: Option<&Self>, client: &RaftKVClient) -> Infallible {
        for key in canary.map_or(&[][..], |canary| &canary.keys).iter().cycle() {
            _ = client.query(key.as_str(), CHECK).await;
            sleep(PROBE_INTERVAL).await;
        }
        std::future::pending().await
    }
}

fn holds(shard: &Shard<'_>, whole: &Whole, key: &str) -> bool {
    let slot = slot_of(key.as_bytes(), whole.slots);
    shard.slots.iter().any(|range| (range.start..range.end).contains(&slot))
}

impl Deploy {
    /// Chooses the switch's canary and announces it. A change of the configuration alone has none.
    pub(super) async fn choose_canary(
        &self,
        client: &RaftKVClient,
        switch: &Switch,
    ) -> Result<Option<Canary>, Failure> {
        if self.no_canary || switch.shards.is_empty() {
            return Ok(None);
        }
        let slots = client.current_keyspace().await?.slots;
        let whole = Whole { slots, data_bytes: switch.data_bytes };
        let listed = if switch.has_objects { list_objects(client).await? } else { Vec::new() };
        let shards = Vec::from_iter(switch.shards.iter().map(|shard| Shard {
            name: &shard.shard_id,
            slots: &shard.slots,
            data_bytes: shard.data_bytes,
        }));
        let Some((shard, mut canary)) = smallest(&shards, &whole, &listed) else {
            return Ok(None);
        };
        let advice = if switch.has_objects {
            // One key is made up, for a shard without objects.
            let mut numbers = (0..64 * slots).map(|number| number.to_string());
            canary.keys.extend(numbers.find(|key| holds(shard, &whole, key)));
            "without traffic it only shows that the stored objects can be read"
        } else {
            "it needs traffic, or else use --no-canary"
        };
        let (name, time) = (&canary.shard, duration::format(self.canary_time));
        say(&format!("canary: shard {name} for {time}, with {}; {advice}", canary.share()))?;
        if canary.is_most {
            let part = if canary.slots_percent == 100 { "the whole" } else { "most of the" };
            let offer = match self.shadow.duration {
                Some(_) => "",
                None => "; `deploy --shadow 1m` first tries it on live calls without any effect",
            };
            say(&format!(
                "the canary is {part} keyspace, and a rollback does not undo a version's wrong writes{offer}"
            ))?;
        }
        Ok(Some(canary))
    }
}

/// The running version lists them. A fault of that version must not prevent its replacement.
async fn list_objects(client: &RaftKVClient) -> Result<Vec<String>, Failure> {
    match sample_keys(client, LISTED_OBJECTS).await {
        Ok(keys) => Ok(keys),
        Err(Error::OtherPlugin { .. }) => Ok(Vec::new()),
        Err(error) => {
            let warning = format!(
                "the canary reads no stored objects, because they cannot be listed: {error}"
            );
            warn(&raft_kv_text::escape(&warning)).map(|()| Vec::new())
        }
    }
}

fn smallest<'a>(
    shards: &'a [Shard<'a>],
    whole: &Whole,
    listed: &[String],
) -> Option<(&'a Shard<'a>, Canary)> {
    let all = shards.iter().map(|shard| (shard, Canary::of(shard, whole, listed)));
    all.min_by_key(|(_, canary)| canary.rank())
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    /// The canary among shards `0`, `1` and `2`, each with the end of its slots and its bytes.
    fn chosen(sizes: &[(u32, Option<u64>)], listed: &[String]) -> Canary {
        let (mut ranges, mut start) = (Vec::new(), 0);
        for &(end, _) in sizes {
            ranges.push([message!(SlotRange { start, end })]);
            start = end;
        }
        let shards = ["0", "1", "2"].into_iter().zip(&ranges).zip(sizes);
        let shards = Vec::from_iter(shards.map(|((name, slots), &(_, data_bytes))| Shard {
            name,
            slots,
            data_bytes,
        }));
        let whole = Whole { slots: start, data_bytes: sizes.iter().map(|size| size.1).sum() };
        smallest(&shards, &whole, listed).unwrap().1
    }

    #[test]
    fn the_canary_is_the_smallest_shard_with_data() {
        let canary = chosen(&[(70, Some(900)), (80, Some(0)), (100, Some(100))], &[]);
        assert_eq!((&*canary.shard, canary.is_most), ("2", false));
        assert_eq!(canary.share(), "20 % of the slots and 10 % of the data");
    }

    #[test]
    fn a_listed_object_shows_data_that_is_not_counted_yet() {
        let mut numbers = (0..).map(|number: u32| number.to_string());
        let key = numbers.find(|key| slot_of(key.as_bytes(), 100) >= 60).unwrap();
        let canary = chosen(&[(30, None), (60, Some(0)), (100, None)], std::slice::from_ref(&key));
        assert_eq!((&*canary.shard, canary.data_percent), ("2", None));
        assert_eq!(canary.keys, [key]);
    }

    #[test]
    fn a_canary_with_over_half_of_the_slots_or_of_the_data_is_most() {
        assert!(chosen(&[(256, None)], &[]).is_most);
        assert!(chosen(&[(10, Some(5)), (100, Some(0))], &[]).is_most);
        assert!(!chosen(&[(50, Some(5)), (100, Some(5))], &[]).is_most);
    }
}
