//! The `wf` of a Rust workflow.

use std::marker::PhantomData;
use std::panic::Location;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::branches::{self, Branch, Guard};
use super::executor::{TASK, json};
use super::{Question, Step, StepError, cancellation, moment, replay, steps};
use crate::http::Request;
use crate::object::json::Writer;
use crate::object::machine::Data;
use crate::object::post::Post;
use crate::object::reply::Takes;
use crate::object::{Answer, Cx, Endpoint, Keyspace, Methods, Object, Receiver, To, call, cx};
use crate::{Buffer, Failure, Level, Random, codes};

/// The first parameter of a `#[workflow]`. It makes the [steps](Step), and can be passed to `async` helpers.
#[derive(Clone, Copy)]
pub struct Workflow {
    /// The declared name of its object's type.
    of: &'static str,
    parameters: &'static [&'static str],
    thread: PhantomData<*const ()>,
}

impl Workflow {
    #[doc(hidden)]
    pub fn __new<O: Object>(parameters: &'static [&'static str]) -> Self {
        Self { of: O::SCOPE.name, parameters, thread: PhantomData }
    }

    /// The key of the run's object.
    #[must_use]
    pub fn key(self) -> String {
        Cx::new().key()
    }

    /// The run's name.
    #[must_use]
    pub fn name(self) -> String {
        steps::name()
    }

    /// The time of the latest outcome, or of the start.
    #[must_use]
    pub fn now(self) -> DateTime<Utc> {
        Cx::new().now()
    }

    /// A random UUID that is the same in each replay.
    #[must_use]
    pub fn uuid(self) -> Uuid {
        Cx::new().uuid()
    }

    /// Random numbers that are the same in each replay. Each call gives another generator.
    #[must_use]
    pub fn random(self) -> Random {
        let mut seed = [0; 32];
        moment::fill_random(&mut seed);
        Random::from_seed(seed)
    }

    /// Writes a line to the plugin's log, as `info!(wf, "…")` does. A replay does not repeat it.
    pub fn log(self, level: Level, message: &str) {
        if !moment::is_replaying() {
            Cx::new().log(level, message);
        }
    }

    /// Calls a `#[message]` method of an object of this plugin: `wf.to::<Stock>(sku).reserve(2).await?`.
    #[track_caller]
    pub fn to<O: Receiver>(self, key: impl ToString) -> O::Steps {
        To::own(self.noted().type_name::<O>(), key.to_string()).into()
    }

    /// Starts a run of this name under an object's key, and gives its result:
    /// `wf.child::<Parcel>(id, "ship").deliver(address).await?`. Cancelling this run cancels it too.
    #[track_caller]
    pub fn child<O: HasWorkflows>(self, key: impl ToString, name: impl ToString) -> O::Children {
        let of = self.noted().type_name::<O>();
        Child { of, key: key.to_string(), name: name.to_string() }.into()
    }

    fn type_name<O: Object>(self) -> &'static str {
        // An added type can be tested alone, in the place of the main one.
        let is_own = O::SCOPE.name == self.of;
        if is_own { call::with(|call| call.object.scope) } else { O::SCOPE }.name
    }

    /// Notes the place in the source, for the message of a step that does not fit the journal.
    #[track_caller]
    fn noted(self) -> Self {
        let place = Location::caller();
        replay::with(|replay| replay.place = Some(place));
        self
    }

    /// Calls another keyspace, like [`Cx::keyspace`].
    #[track_caller]
    pub fn keyspace(self, name: impl ToString) -> To<Keyspace, Awaited> {
        self.noted();
        To::keyspace(name.to_string())
    }

    /// Calls an endpoint, like [`Cx::http`].
    #[track_caller]
    pub fn http(self, endpoint: impl ToString) -> To<Endpoint, Awaited> {
        self.noted();
        To::endpoint(endpoint.to_string())
    }

    /// Waits for a time from [now](Self::now) on.
    #[track_caller]
    pub fn sleep(self, time: Duration) -> Step<()> {
        self.noted();
        Step::new(steps::sleep(cx::time_after(time)))
    }

    /// Waits until a time. One in the past counts as now.
    #[track_caller]
    pub fn sleep_until(self, time: DateTime<Utc>) -> Step<()> {
        self.noted();
        Step::new(steps::sleep(time.timestamp_millis().try_into().unwrap_or(0)))
    }

    /// Waits for the next value that a method gives with `cx.signal`. Earlier ones are kept until then.
    /// A value of another type is a refusal named `invalid_signal`.
    #[track_caller]
    pub fn signal<T: Data + 'static>(self, name: &str) -> Step<T> {
        self.noted();
        Step::signal(name, None)
    }

    /// The same for at most this time, after which it gives `None`.
    #[track_caller]
    pub fn signal_within<T: Data + 'static>(self, name: &str, time: Duration) -> Step<Option<T>> {
        self.noted();
        Step::signal(name, Some((cx::time_after(time), |value| value.map(T::read).transpose())))
    }

    /// The same as [`signal`](Self::signal) for a value that a method gives with `cx.ask`, and that the run answers.
    #[track_caller]
    pub fn question<T: Data + 'static>(
        self,
        name: &str,
    ) -> impl Future<Output = Result<Question<T>, StepError>> + use<T> {
        self.noted();
        Question::next(name)
    }

    /// Runs code that a cancellation does not reject: `wf.shield(async || release(wf).await).await`.
    /// It covers no other branch.
    pub async fn shield<T>(self, work: impl AsyncFnOnce() -> T) -> T {
        Branch::new(async {
            let _guard = Guard::all();
            work().await
        })
        .await
    }

    /// Whether to take the newer code of this name: `false` in the runs that passed this place before it
    /// was added.
    #[must_use]
    pub fn patched(self, name: &str) -> bool {
        steps::patched(name)
    }

    /// The point of no return: the run ignores a cancellation from here on. If one has rejected a step already, this
    /// shields the rest of the calling branch, and the run ends as its function does.
    pub fn ignore_cancel(self) {
        if !cancellation::ignore_cancel() {
            branches::ignore_cancel();
        }
    }

    /// Begins the run again with an empty journal: `return wf.restart(round + 1).await`. The arguments are
    /// `()`, one value, or a tuple. Kept signals stay, and the outcomes of calls under way are ignored.
    pub async fn restart<T>(self, arguments: impl Data) -> T {
        match json(&arguments).and_then(|json| self.by_name(&json)) {
            Ok(named) => TASK.with_borrow_mut(|task| _ = task.restart.get_or_insert(named)),
            Err(failure) => replay::fault(failure),
        }
        std::future::pending().await
    }

    fn by_name(self, json: &str) -> Result<String, Failure> {
        let list = match (self.parameters, json) {
            ([], "null") => "[]",
            ([_], _) => &format!("[{json}]"),
            _ => json,
        };
        let values = serde_json::from_str::<Vec<&RawValue>>(list).ok();
        let values =
            values.filter(|values| values.len() == self.parameters.len()).ok_or_else(|| {
                let message = format!("`wf.restart` takes ({})", self.parameters.join(", "));
                Failure::new(codes::UNWRITABLE, message)
            })?;
        let mut writer = Writer::new("");
        self.parameters
            .iter()
            .zip(&values)
            .try_for_each(|(name, value)| writer.member(name, value))?;
        Ok(String::from_utf8_lossy(&writer.finish()).into_owned())
    }
}

/// An object type with workflows.
#[diagnostic::on_unimplemented(message = "`{Self}` has no `#[workflow]`")]
pub trait HasWorkflows: Methods {
    /// The result of [`Workflow::child`]. It has a function for each workflow.
    type Children: From<Child>;
}

/// A child run that is about to start.
pub struct Child {
    of: &'static str,
    key: String,
    name: String,
}

impl Child {
    /// Starts it with this workflow.
    pub fn start<T>(
        self,
        workflow: &str,
        arguments: impl FnOnce(&mut Writer) -> Result<(), Failure>,
    ) -> Step<T> {
        let mut writer = Writer::new(&crate::object::json::qualified(self.of, workflow));
        arguments(&mut writer).unwrap_or_else(replay::fault);
        Step::new(steps::child(&self.key, &self.name, &writer.finish()))
    }
}

/// Marks a message that is a workflow's step.
pub struct Awaited;

impl<T> Takes<T> for Awaited {
    type Sent = Step<T>;

    fn post(Post { to, key, payload, .. }: Post<'_>) -> Step<T> {
        Step::new(steps::call(to, key, payload))
    }

    fn request(endpoint: &str, request: &Request, _: Option<&[u8]>) -> Step<T> {
        Step::new(steps::http(endpoint, request))
    }
}

impl To<Keyspace, Awaited> {
    /// Calls a public method of an object, such as `add` or `Stock.supply`. The arguments are a struct or a
    /// map with their names, or `()`.
    pub fn call<T: Answer>(self, key: &str, method: &str, arguments: &impl Serialize) -> Step<T> {
        self.post_call(key, method, arguments)
    }

    /// Sends a command in the bytes that the keyspace's plugin takes.
    pub fn send(self, key: impl AsRef<[u8]>, command: impl AsRef<[u8]>) -> Step<Buffer> {
        self.post(key, command)
    }
}
