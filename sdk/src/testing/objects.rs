//! Objects in the test host.

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Aborted, Emitted, Replayed, Sent, TestHost, transaction};
use crate::Failure;
use crate::mail::Destination;
use crate::object::__private::{Data, Kind, Scope, Writer};
use crate::object::workflow::Token;
use crate::object::{Address, Error, Methods, Objects, Result, User, WEB_CALLER, WebhookRequest};

/// 2030-01-01 00:00 UTC.
const START_MS: u64 = 1_893_456_000_000;

/// The objects of a plugin with the main type `O`, in memory. Their time begins at 2030-01-01 00:00 UTC.
///
/// Calls take the path that they take on a node, through JSON and the stored rows. It derefs to a
/// [`TestHost`], for the caller, the configuration, the log, mocks and dead letters.
pub struct TestObjects<O>(TestHost<Objects<O>>);

/// One object of [`TestObjects`]. `#[methods]` wraps it in a type with the object's public methods.
pub struct TestObject<'a, O>(TestType<'a, O>);

/// The objects of one type: see [`TestObjects::of`].
pub struct TestType<'a, O> {
    host: &'a mut dyn Host,
    scope: &'static Scope,
    /// The end user who makes the calls.
    user: Option<User>,
    object: PhantomData<fn() -> O>,
}

/// A test host of any main type.
trait Host: Send + Sync + RefUnwindSafe {
    fn select(&mut self, key: &str);
    fn call(&mut self, kind: Kind, message: &[u8]) -> Result<Vec<u8>, Failure>;
    fn visit(&mut self, kind: Kind, head: &Value, message: &[u8]) -> Result<Vec<u8>, Failure>;
    fn builtin(&mut self, query: &str) -> Result<Value>;
    fn emitted(&mut self) -> &mut Vec<Emitted>;
    /// Ends the requests of the selected object's run that have no outcome yet.
    fn recall(&mut self, of: &str, name: &str) -> Result<(), Failure>;
}

impl<O: Methods> Host for TestHost<Objects<O>> {
    fn select(&mut self, key: &str) {
        self.set_key(key);
    }

    fn call(&mut self, kind: Kind, message: &[u8]) -> Result<Vec<u8>, Failure> {
        if kind == Kind::Query { self.query(message) } else { self.apply(message) }
    }

    fn visit(&mut self, kind: Kind, head: &Value, message: &[u8]) -> Result<Vec<u8>, Failure> {
        let caller = self.caller.replace(WEB_CALLER.to_owned());
        let answer =
            Host::call(self, kind, &[format!("$web {head}\n").as_bytes(), message].concat());
        self.caller = caller;
        answer
    }

    fn builtin(&mut self, query: &str) -> Result<Value> {
        let key = std::mem::take(&mut self.key);
        let answer = self.query(query.as_bytes());
        self.key = key;
        Ok(read(&answer?))
    }

    fn emitted(&mut self) -> &mut Vec<Emitted> {
        &mut self.events
    }

    fn recall(&mut self, of: &str, name: &str) -> Result<(), Failure> {
        let key = self.key.clone();
        self.drop_where(|sent| {
            matches!(sent.to(), Destination::Endpoint(_))
                && sent.outcome.is_none()
                && sent.from == key
                && Token::decode(&sent.token).is_some_and(|it| (it.of, it.name) == (of, name))
        })
    }
}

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
        self.of::<O>().at(key)
    }

    /// The objects of an added type: `shop.of::<Stock>().at("tea").reserve(1)`. Calls fail as on a node
    /// if this version lacks the type.
    pub fn of<T: Methods>(&mut self) -> TestType<'_, T> {
        // An added type can be tested alone, in the place of the main one.
        let scope = if T::SCOPE.name == O::SCOPE.name { Scope::MAIN } else { T::SCOPE };
        TestType { host: &mut self.0, scope, user: None, object: PhantomData }
    }

    /// [`TestHost::transact`] for objects:
    /// `bank.transact(|tx| Ok((tx.at("ada").withdraw(5)?, tx.at("bob").deposit(5)?)))`.
    pub fn transact<T>(
        &mut self,
        calls: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T, Aborted<Error>> {
        transaction::run(self, |objects| &mut objects.0, calls)
    }

    /// [`TestHost::replay`] for objects, also of a timer or a workflow's step:
    /// `assert!(shop.replay("faults/1.record").passes())`.
    #[track_caller]
    pub fn replay(&mut self, path: impl AsRef<Path>) -> Replayed {
        self.0.replay_with_wakes(path)
    }

    /// [`TestHost::deliver`], with the first new dead letter's error.
    pub fn deliver(&mut self) -> Result {
        Ok(self.0.deliver()?)
    }

    /// [`TestHost::deliver_only`], with the first new dead letter's error.
    pub fn deliver_only(&mut self, matches: impl FnMut(&Sent) -> bool) -> Result {
        Ok(self.0.deliver_only(matches)?)
    }

    /// Lets time pass, fires the timers that become due, and delivers messages.
    ///
    /// # Errors
    /// The first failure of a timer, or of a new dead letter.
    pub fn run_for(&mut self, time: Duration) -> Result {
        Ok(self.0.run_for_ms(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))?)
    }

    /// Removes the main type's events so far, and returns each with its object's key.
    ///
    /// # Panics
    /// If one is not of this type.
    pub fn events<E: Data>(&mut self) -> Vec<(String, E)> {
        self.of::<O>().events()
    }

    /// An object as the node shows it, with up to 10,000 rows of each table.
    pub fn show(&mut self, key: &str) -> Result<Value> {
        self.of::<O>().show(key)
    }

    /// The interface that `raft-kv-plugin build` puts into the module.
    pub fn interface(&mut self) -> Result<Value> {
        self.0.builtin("$describe")
    }

    /// Switches to another version of the type, with the steps up or down, as an activation does.
    /// Gradual steps are finished, and timers that are due fire. Messages keep waiting, and mocks stay.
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
        (next.0.outbox, next.0.mocks) = (self.0.outbox, self.0.mocks);
        next.0.wake()?;
        next.0.pass_time(0, |_| Ok(()))?;
        Ok(next)
    }
}

impl<'a, O: Methods> TestType<'a, O> {
    /// [`TestObjects::at`] for this type.
    #[must_use]
    pub fn at(self, key: &str) -> O::Handle<'a> {
        self.host.select(key);
        TestObject(self).into()
    }

    /// [`TestObjects::events`] for this type.
    pub fn events<E: Data>(self) -> Vec<(String, E)> {
        let (all, mut taken) = (Address { scope: self.scope, key: "" }, Vec::new());
        self.host.emitted().retain(|event| {
            let Some(Ok(key)) = event.topic.strip_prefix(&*all.topic()).map(str::from_utf8) else {
                return true;
            };
            taken.push((key.to_owned(), read(&event.data)));
            false
        });
        taken
    }

    /// [`TestObjects::show`] for this type.
    pub fn show(self, key: &str) -> Result<Value> {
        let request = json!({ "key": key, "limit": 10_000 });
        self.host.builtin(&format!("$show{}{} {request}", self.dot(), self.scope.name))
    }

    /// Makes the calls as an end user: `chat.of::<Room>().with_user(User::new("ada")).at("hall").say(text)`.
    #[must_use]
    pub fn with_user(self, user: User) -> Self {
        Self { user: Some(user), ..self }
    }

    /// A workflow's run as the node shows it, with its `status`, `result`, `error` and `steps`.
    pub fn run(self, key: &str, name: &str) -> Result<Value> {
        let request = json!({ "key": key, "name": name });
        self.host.builtin(&format!("$run{}{} {request}", self.dot(), self.scope.name))
    }

    /// All runs as the node lists them, in the order of their keys and names.
    pub fn runs(self) -> Result<Vec<Value>> {
        let (mut runs, mut after) = (Vec::new(), Value::Null);
        loop {
            let request = json!({ "after": after, "limit": 100 });
            let mut page =
                self.host.builtin(&format!("$runs{}{} {request}", self.dot(), self.scope.name))?;
            runs.extend(page["runs"].as_array().into_iter().flatten().cloned());
            after = page["next"].take();
            if after.is_null() {
                return Ok(runs);
            }
        }
    }

    /// Cancels a run as an operator does. With `force` it ends at once, none of its code runs, and its
    /// requests are not tried again.
    pub fn cancel(self, key: &str, name: &str, force: bool) -> Result {
        let request = json!({ "name": name, "force": force });
        let command = format!("$cancel{}{} {request}", self.dot(), self.scope.name);
        self.host.select(key);
        self.host.call(Kind::Command, command.as_bytes())?;
        if force {
            self.host.recall(self.scope.name, name)?;
        }
        Ok(())
    }

    /// Retries a held run or resumes a failed one, as an operator does. `false` if it is done or cancelled.
    pub fn retry(self, key: &str, name: &str) -> Result<bool> {
        let command =
            format!("$retry{}{} {}", self.dot(), self.scope.name, json!({ "name": name }));
        self.host.select(key);
        Ok(read(&self.host.call(Kind::Command, command.as_bytes())?))
    }

    fn dot(&self) -> &'static str {
        if self.scope.is_main() { "" } else { "." }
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
        let mut message = Writer::new(&[self.0.scope.name, self.0.dot(), method].concat());
        arguments(&mut message)?;
        Ok(read(&match &self.0.user {
            Some(user) => self.0.host.visit(kind, &json!({ "user": user }), &message.finish())?,
            None => self.0.host.call(kind, &message.finish())?,
        }))
    }

    #[doc(hidden)]
    pub fn __webhook<T: Data>(&mut self, method: &str, request: &WebhookRequest) -> Result<T> {
        let name = [self.0.scope.name, self.0.dot(), method, " "].concat();
        let message = [name.as_bytes(), &request.body].concat();
        Ok(read(&self.0.host.visit(Kind::Webhook, &json!({ "webhook": request }), &message)?))
    }
}

fn read<T: serde::de::DeserializeOwned>(json: &[u8]) -> T {
    serde_json::from_slice(json).expect("the JSON is of this type")
}

impl From<Aborted<Error>> for Error {
    fn from(aborted: Aborted<Error>) -> Self {
        aborted.error
    }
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
