//! Lists of objects: each slot gives its first keys, and a page ends where a slot may have more.

mod together;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_common::bounds::Bound;
use raft_kv_engine::ShardReader;
use raft_kv_storage::Slot;
use serde::Deserialize;
use serde_json::json;

use super::{ObjectFront, text, types};
use crate::{
    CallOptions, Consistency, Reply, ServiceError, admission::check_length, routing::ShardRoute,
};

/// The slots that are asked together, which bounds their answers.
const SLOTS_AT_ONCE: usize = 64;
/// The keys that one slot gives to a page. Its query reads their objects' fields too, which takes fuel.
const SLOT_KEYS: usize = 1000;
/// The bytes of keys in a page, unless a single one has more.
const PAGE_BYTES: usize = 1 << 20;

/// The keys to list.
pub struct ListRequest<'a> {
    /// Only keys that begin with this.
    pub prefix: &'a [u8],
    /// Only keys after this one.
    pub after: &'a [u8],
    /// The most keys.
    pub limit: Option<u64>,
    /// How fresh the list must be.
    pub consistency: Consistency,
}

/// A checked request.
#[derive(Clone, Copy)]
struct Listing<'a> {
    prefix: &'a str,
    after: &'a str,
    limit: usize,
    /// None for the main type.
    added: Option<&'a str>,
    consistency: Consistency,
    options: CallOptions,
}

/// Some slots of a shard.
struct Source {
    route: Arc<ShardRoute>,
    slots: Vec<Slot>,
    /// Without one, each query reads the state that it finds.
    snapshot: Option<ShardReader>,
}

/// Keys in order. It is also the form of a slot's answer.
#[derive(Default, Deserialize)]
pub struct KeyPage {
    pub keys: BTreeSet<String>,
    /// Whether there may be keys after the last.
    pub more: bool,
}

/// A page that is merged from others. A merge takes time for its own keys, and not for the page's.
#[derive(Default)]
struct Merged {
    page: KeyPage,
    bytes: usize,
}

impl Merged {
    /// Merges another page, and keeps only the leading keys that are known to have no gaps.
    fn merge(&mut self, other: KeyPage, limit: usize) {
        let Merged { page, bytes } = self;
        let ends = [&*page, &other].map(|page| page.keys.last().filter(|_| page.more));
        let end = ends.into_iter().flatten().min().cloned();
        let is_within = |key: &String| end.as_ref().is_none_or(|end| key <= end);
        for key in other.keys.into_iter().take_while(is_within) {
            let length = key.len();
            if page.keys.insert(key) {
                *bytes += length;
            }
        }
        page.more = end.is_some();
        while let Some(last) = page.keys.last()
            && (page.keys.len() > limit || *bytes - last.len() >= PAGE_BYTES || !is_within(last))
        {
            *bytes -= last.len();
            page.keys.pop_last();
            page.more = true;
        }
    }

    /// Whether a key after this one may belong in the page.
    fn reaches_beyond(&self, key: &str) -> bool {
        !self.page.more || self.page.keys.last().is_some_and(|last| last.as_str() > key)
    }
}

impl ObjectFront {
    /// A page of the main type's objects. A linearizable one has all of a transaction or none of it.
    pub async fn list(
        &self,
        request: ListRequest<'_>,
        options: CallOptions,
    ) -> Result<KeyPage, ServiceError> {
        self.list_of(None, request, options).await
    }

    /// The same for any type. A shard whose module lacks the type lists nothing.
    pub async fn list_of(
        &self,
        object_type: Option<&str>,
        request: ListRequest<'_>,
        options: CallOptions,
    ) -> Result<KeyPage, ServiceError> {
        let admission = &self.router.admission;
        for (field, key) in [("prefix", request.prefix), ("cursor", request.after)] {
            check_length(field, key.len(), admission.limits.key_bytes, Bound::KeyBytes)?;
        }
        let (prefix, after) = (text("prefix", request.prefix)?, text("cursor", request.after)?);
        let limit = self.page_limit(request.limit)?;
        let options = CallOptions { deadline: Some(admission.deadline(options)), ..options };
        let (space, sources) = (self.locate(None, options)?.0, self.sources(options)?);
        let mut takes_caller = false;
        for source in &sources {
            takes_caller |= self.interfaces.of(&source.route).await?.takes_caller;
        }
        self.admit_inspection(&space, takes_caller, options)?;
        let (added, consistency) =
            (self.added_type(object_type, options).await?, request.consistency);
        let listing = Listing { prefix, after, limit, added, consistency, options };
        match consistency {
            Consistency::Linearizable => self.list_together(listing).await,
            Consistency::Stale => self.fill_page(Merged::default(), &sources, listing).await,
        }
    }

    /// The keyspace's shards.
    fn sources(&self, options: CallOptions) -> Result<Vec<Source>, ServiceError> {
        let (table, mut shards) = (self.router.routing.table(), BTreeMap::new());
        for slot in table.keyspace(options.keyspace)?.keyspace.range().slots() {
            let route = table.owner(options.keyspace, slot)?;
            let new = || Source { route: Arc::clone(route), slots: Vec::new(), snapshot: None };
            shards.entry(route.group).or_insert_with(new).slots.push(slot);
        }
        Ok(shards.into_values().collect())
    }

    /// Merges the first keys of these sources into a page.
    async fn fill_page(
        &self,
        mut page: Merged,
        sources: &[Source],
        listing: Listing<'_>,
    ) -> Result<KeyPage, ServiceError> {
        let (limit, mut fuller) = (listing.limit, Vec::new());
        let all_slots: usize = sources.iter().map(|source| source.slots.len()).sum();
        let most = limit.min(SLOT_KEYS);
        // Twice a slot's share, since keys are not spread evenly.
        let share = (2 * limit / all_slots.max(1) + 4).min(most);
        for source in sources {
            for slots in source.slots.chunks(SLOTS_AT_ONCE) {
                let firsts = self.ask(source, slots, Listing { limit: share, ..listing }).await?;
                for (at, first) in firsts.into_iter().enumerate() {
                    let last = first.keys.last().filter(|_| first.more && share < most);
                    fuller.extend(last.map(|last| (source, &slots[at..=at], last.clone())));
                    page.merge(KeyPage { more: first.more && share == most, ..first }, limit);
                }
                // A slot whose keys reach beyond the page has given enough.
                fuller.retain(|(.., last)| page.reaches_beyond(last));
            }
        }
        for (source, slot, last) in fuller {
            if page.reaches_beyond(&last) {
                let all = self.ask(source, slot, Listing { limit: most, ..listing }).await?;
                all.into_iter().for_each(|all| page.merge(all, limit));
            }
        }
        Ok(page.page)
    }

    /// The first keys of each of some of a source's slots.
    async fn ask(
        &self,
        source: &Source,
        slots: &[Slot],
        Listing { prefix, after, limit, added, consistency, options }: Listing<'_>,
    ) -> Result<Vec<KeyPage>, ServiceError> {
        let query = json!({ "prefix": prefix, "after": after, "limit": limit });
        let (query, slots) = (types::query("$list", added, &query), (&*source.route, slots));
        let replies = match &source.snapshot {
            Some(reader) => self.router.query_slots_in(reader, slots, query, options).await?,
            None => self.router.query_slots(slots, query, consistency, options).await?,
        };
        replies.into_iter().map(|reply| read(reply, added.is_some())).collect()
    }
}

fn read(reply: Reply, is_added: bool) -> Result<KeyPage, ServiceError> {
    // The module says whether it has the type, since the routing table may lag behind an activation.
    let refusal = reply.as_ref().err().and_then(ServiceError::object_error);
    if is_added && refusal.is_some_and(|refusal| matches!(refusal.status, 400 | 404)) {
        return Ok(KeyPage::default());
    }
    let wrong = |_| ServiceError::Internal("the plugin's answer to $list is malformed".to_owned());
    serde_json::from_slice(&reply?).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(pages: &[(&str, bool)], limit: usize) -> (String, bool) {
        let mut all = Merged::default();
        for (keys, more) in pages {
            all.merge(
                KeyPage { keys: keys.chars().map(String::from).collect(), more: *more },
                limit,
            );
        }
        (all.page.keys.into_iter().collect(), all.page.more)
    }

    #[test]
    fn a_page_ends_at_its_limit_or_where_a_slot_may_have_more() {
        assert_eq!(merged(&[("ad", false), ("", false), ("bz", false)], 4), ("abdz".into(), false));
        assert_eq!(merged(&[("ad", false), ("bz", false)], 3), ("abd".into(), true));
        assert_eq!(merged(&[("ac", true), ("bz", false), ("e", true)], 9), ("abc".into(), true));
        assert_eq!(merged(&[("bz", false), ("ac", true)], 9), ("abc".into(), true));
        assert_eq!(merged(&[("ab", false), ("ab", false)], 2), ("ab".into(), false));
    }
}
