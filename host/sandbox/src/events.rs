//! Emitted events, packed into one buffer so that a batch of them costs one allocation.
//!
//! Nodes exchange these bytes. An event is its index (`u64`), its position, slot, topic length and data
//! length (`u32` each, all little-endian), its topic and its data.
//!
//! A *deferred* event appears later than its command ran, when a transaction releases its lock. It has the index
//! and position of the release, and its data begins with those of its command.

pub(super) const HEADER_LEN: usize = 24;
/// Set in the position of a deferred event.
const DEFERRED: u32 = 1 << 31;

/// One call of `emit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The log index as the plugin sees it.
    pub index: u64,
    /// The command's position in its entry.
    pub position: u32,
    /// The command's slot, as the node numbers them.
    pub slot: u32,
    /// The name by which watchers select it.
    pub topic: &'a [u8],
    /// The plugin's own bytes.
    pub data: &'a [u8],
}

impl<'a> Event<'a> {
    /// Removes the first event from packed ones; none if it is incomplete.
    #[inline]
    pub fn take(packed: &mut &'a [u8]) -> Option<Self> {
        let (index, rest) = packed.split_first_chunk()?;
        let (position, rest) = rest.split_first_chunk()?;
        let (slot, rest) = rest.split_first_chunk()?;
        let (topic_len, rest) = rest.split_first_chunk()?;
        let (data_len, rest) = rest.split_first_chunk()?;
        let (topic, rest) = rest.split_at_checked(u32::from_le_bytes(*topic_len) as usize)?;
        let (data, rest) = rest.split_at_checked(u32::from_le_bytes(*data_len) as usize)?;
        *packed = rest;
        let (position, slot) = (u32::from_le_bytes(*position), u32::from_le_bytes(*slot));
        Some(Event { index: u64::from_le_bytes(*index), position, slot, topic, data })
    }

    /// The position at which it appears in the entry at `index`.
    #[inline]
    pub fn place(&self) -> u32 {
        self.position & !DEFERRED
    }

    /// The event as its command emitted it, which differs if it was [deferred](Events::push_deferred).
    #[inline]
    #[must_use]
    pub fn as_emitted(&self) -> Self {
        if self.position & DEFERRED != 0
            && let Some((index, rest)) = self.data.split_first_chunk()
            && let Some((position, data)) = rest.split_first_chunk()
        {
            let (index, position) = (u64::from_le_bytes(*index), u32::from_le_bytes(*position));
            return Event { index, position, data, ..*self };
        }
        *self
    }

    /// The events in packed bytes.
    #[inline]
    pub fn all(mut packed: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Event::take(&mut packed))
    }
}

/// Events in the order in which they were emitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events(Vec<u8>);

impl Events {
    /// An empty buffer with room for one event of each of these lengths, topic and data together.
    pub fn with_room_for(lengths: impl Iterator<Item = usize>) -> Self {
        Events(Vec::with_capacity(lengths.map(|len| HEADER_LEN + len).sum()))
    }

    /// Checks packed events; none if the last one is incomplete.
    pub fn parse(packed: Vec<u8>) -> Option<Self> {
        let mut rest = &packed[..];
        while Event::take(&mut rest).is_some() {}
        rest.is_empty().then_some(Events(packed))
    }

    /// Appends an event.
    #[inline]
    pub fn push(&mut self, event: Event<'_>) {
        self.0.reserve(HEADER_LEN + event.topic.len() + event.data.len());
        self.0.extend_from_slice(&event.index.to_le_bytes());
        let numbers =
            [event.position, event.slot, event.topic.len() as u32, event.data.len() as u32];
        self.0.extend_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
        self.0.extend_from_slice(event.topic);
        self.0.extend_from_slice(event.data);
    }

    /// Appends the packed events of earlier commands, which appear in the entry at `index`. Each of these
    /// commands takes one position, from `first` on, so that a page can end after it. Returns their number.
    pub fn push_deferred(&mut self, packed: &[u8], index: u64, first: u32) -> u32 {
        let (mut commands, mut last) = (0, None);
        for event in Event::all(packed) {
            let command = (event.index, event.position);
            commands += u32::from(last.replace(command) != Some(command));
            let data = [&event.index.to_le_bytes()[..], &event.position.to_le_bytes(), event.data]
                .concat();
            let position = (first + commands - 1) | DEFERRED;
            self.push(Event { index, position, data: &data, ..event });
        }
        commands
    }

    /// Removes the last events, which were packed into `bytes` bytes.
    pub(super) fn remove_last(&mut self, bytes: usize) {
        self.0.truncate(self.0.len() - bytes);
    }

    /// The events.
    pub fn iter(&self) -> impl Iterator<Item = Event<'_>> {
        Event::all(&self.0)
    }

    /// The packed events.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The packed events, without a copy.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}
