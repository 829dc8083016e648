//! Objects in the test host.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use serde_json::{Value, json};

use super::TestHost;
use crate::object::__private::{Data, Kind, Writer};
use crate::object::{Methods, Objects, Result};
use crate::{Failure, StateMachine};

/// 2030-01-01 00:00 UTC.
const START_MS: u64 = 1_893_456_000_000;

/// The objects of one type, in memory. Their time begins at 2030-01-01 00:00 UTC.
///
/// Calls take the path that they take on a node, through JSON and the stored rows. It derefs to a
/// [`TestHost`], for the caller, the configuration and the log.
pub struct TestObjects<O>(TestHost<Objects<O>>);

/// One object of [`TestObjects`]. `#[methods]` wraps it in a type with the object's public methods.
pub struct TestObject<'a, O>(&'a mut TestHost<Objects<O>>);

impl<O: Methods> TestObjects<O> {
    /// No objects yet.
    #[must_use]
    pub fn new() -> Self {
        let mut host = TestHost::new();
        host.set_time_ms(START_MS);
        host.layout = O::LAYOUT;
        Self(host)
    }

    /// The object with this key. Each of its public methods returns a [`Result`].
    pub fn at(&mut self, key: &str) -> O::Handle<'_> {
        self.0.set_key(key);
        TestObject(&mut self.0).into()
    }

    /// Lets time pass, and fires the timers that become due.
    ///
    /// # Errors
    /// The first failure of a timer.
    pub fn run_for(&mut self, time: Duration) -> Result {
        Ok(self.0.run_for_ms(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))?)
    }

    /// Removes the events so far, and returns each with its object's key.
    ///
    /// # Panics
    /// If one is not of this type.
    pub fn events<E: Data>(&mut self) -> Vec<(String, E)> {
        let events = self.0.take_events().into_iter();
        events
            .map(|event| (String::from_utf8_lossy(&event.topic).into(), read(&event.data)))
            .collect()
    }

    /// An object as the node shows it, with up to 10,000 rows of each table.
    pub fn show(&mut self, key: &str) -> Result<Value> {
        self.builtin(&format!("$show {}", json!({ "key": key, "limit": 10_000 })))
    }

    /// The interface that `raft-kv-plugin build` puts into the module.
    pub fn interface(&mut self) -> Result<Value> {
        self.builtin("$describe")
    }

    fn builtin(&mut self, query: &str) -> Result<Value> {
        let query = query.as_bytes();
        let key = std::mem::take(&mut self.0.key);
        let answer = self.0.run("query", 0, query, |context| Objects::<O>::query(context, query));
        self.0.key = key;
        Ok(read(&answer?))
    }

    /// Switches to another version of the type, with the steps up or down, as an activation does.
    /// Gradual steps are finished, and timers that are due fire.
    pub fn switch_to<N: Methods>(mut self) -> Result<TestObjects<N>> {
        let mut next = TestObjects::<N>::new();
        next.0.set_time_ms(self.0.time_ms());
        next.0.set_log_index(self.0.log_index());
        next.0.set_config(&self.0.config);
        let (from, to) = (O::LAYOUT.number, N::LAYOUT.number);
        if from > to {
            self.0.migrate_layout(&O::LAYOUT, from, to)?;
        }
        *next.0.stored() = std::mem::take(self.0.stored());
        next.0.migrate_layout(&N::LAYOUT, from.min(to), to)?;
        next.0.wake()?;
        next.run_for(Duration::ZERO)?;
        Ok(next)
    }
}

impl<O: Methods> TestObject<'_, O> {
    #[doc(hidden)]
    pub fn call<T: Data>(
        &mut self,
        method: &str,
        kind: Kind,
        arguments: impl FnOnce(&mut Writer) -> Result<(), Failure>,
    ) -> Result<T> {
        let mut message = Writer::new(method);
        arguments(&mut message)?;
        let message = message.finish();
        let answer =
            if kind == Kind::Query { self.0.query(&message) } else { self.0.apply(&message) };
        Ok(read(&answer?))
    }
}

fn read<T: serde::de::DeserializeOwned>(json: &[u8]) -> T {
    serde_json::from_slice(json).expect("the JSON is of this type")
}

impl<O: Methods> Default for TestObjects<O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<O> Deref for TestObjects<O> {
    type Target = TestHost<Objects<O>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<O> DerefMut for TestObjects<O> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
