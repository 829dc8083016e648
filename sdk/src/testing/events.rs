//! Events in the test host.

use super::TestHost;
use crate::{Decode, Event, Place};

/// An event of a command or wake that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emitted {
    /// The name by which watchers select it.
    pub topic: Vec<u8>,
    /// Its content.
    pub data: Vec<u8>,
    /// The slot, log index and time of its command.
    pub place: Place,
}

impl Emitted {
    /// Reads the data as a typed event.
    ///
    /// # Panics
    /// If it is no such event.
    #[must_use]
    pub fn decode<E: Event<Format: Decode<E>>>(&self) -> E {
        E::Format::decode(&self.data).expect("the event is of this type")
    }
}

impl<M> TestHost<M> {
    /// The events of all slots that were not taken yet, in order.
    #[must_use]
    pub fn events(&self) -> &[Emitted] {
        &self.events
    }

    /// Removes the events so far, and returns them.
    pub fn take_events(&mut self) -> Vec<Emitted> {
        std::mem::take(&mut self.events)
    }
}
