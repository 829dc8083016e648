// Written by `raft-kv-plugin generate`. Generate it again instead of editing it.

#[allow(unused_imports)]
pub use self::stub::*;

#[rustfmt::skip]
#[allow(dead_code, missing_docs, nonstandard_style, clippy::all, clippy::pedantic, rustdoc::all)]
mod stub {
    /// What watchers of a show see.
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    pub enum Change {
        #[serde(rename = "held")]
        Held {
            seat: String,
            until: String,
        },
        #[serde(rename = "sold")]
        Sold {
            seat: String,
        },
        #[serde(rename = "released")]
        Released {
            seat: String,
        },
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Seat {
        pub is_sold: bool,
        pub token: String,
        pub who: String,
    }

    /// One show.
    #[derive(Clone)]
    pub struct Show {
        target: _Target,
    }

    impl Show {
        /// Holds a seat for `seconds`, 300 by default, and returns the token that confirms it.
        ///
        /// Errors: `taken`, `not_held`, `wrong_token`.
        pub async fn hold(&self, seat: &str, who: &str, seconds: Option<u32>) -> Result<String, Error> {
            self.target.call("hold", &[_member("seat", &seat)?, _member("who", &who)?, _member("seconds", &seconds)?]).await
        }

        /// Buys a held seat.
        ///
        /// Errors: `taken`, `not_held`, `wrong_token`.
        pub async fn confirm(&self, seat: &str, token: &str) -> Result<(), Error> {
            self.target.call("confirm", &[_member("seat", &seat)?, _member("token", &token)?]).await
        }

        /// The seats that are held or sold, in order.
        pub async fn taken(&self) -> Result<Vec<String>, Error> {
            self.target.query("taken", &[]).await
        }

        /// The guest who holds a seat, or has bought it.
        pub async fn guest(&self, seat: &str) -> Result<Option<String>, Error> {
            self.target.query("guest", &[_member("seat", &seat)?]).await
        }

        /// The number of seats that are sold.
        pub async fn sold(&self) -> Result<u32, Error> {
            self.target.query("sold", &[]).await
        }

        /// Removes the show with all its bookings.
        pub async fn cancel(&self) -> Result<(), Error> {
            self.target.call("cancel", &[]).await
        }
    }

    /// The errors that the methods declare.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ErrorName {
        /// Something exists already, or is taken.
        Conflict,
        /// A bound is reached for now.
        Exhausted,
        /// The caller may not do this.
        Forbidden,
        /// The plugin or its data has a fault.
        Internal,
        /// The method refuses an argument.
        Invalid,
        /// An argument is wrong, missing or unknown.
        InvalidArgument,
        /// The call names something that does not exist.
        NotFound,
        /// The hold has timed out, or never existed.
        NotHeld,
        /// The object is not in the state that the call requires.
        Precondition,
        /// Another guest holds the seat, or has bought it.
        Taken,
        /// The running version has no such method.
        UnknownMethod,
        /// The token is not that of the hold.
        WrongToken,
    }

    impl ErrorName {
        fn parse(name: &str) -> Option<Self> {
            match name {
                "conflict" => Some(Self::Conflict),
                "exhausted" => Some(Self::Exhausted),
                "forbidden" => Some(Self::Forbidden),
                "internal" => Some(Self::Internal),
                "invalid" => Some(Self::Invalid),
                "invalid_argument" => Some(Self::InvalidArgument),
                "not_found" => Some(Self::NotFound),
                "not_held" => Some(Self::NotHeld),
                "precondition" => Some(Self::Precondition),
                "taken" => Some(Self::Taken),
                "unknown_method" => Some(Self::UnknownMethod),
                "wrong_token" => Some(Self::WrongToken),
                _ => None,
            }
        }
    }

    /// Why a call or a watch failed.
    #[derive(Debug)]
    pub enum Error {
        /// The cluster did not serve the call, or the method refused it.
        Client(raft_kv_client::Error),
        /// A value does not fit its type here. If it is a result, the call has taken effect.
        Json(serde_json::Error),
    }

    impl Error {
        /// The declared error with which the method refused the call.
        pub fn name(&self) -> Option<ErrorName> {
            let Self::Client(error) = self else { return None };
            ErrorName::parse(error.object_error()?.name)
        }
    }

    impl std::fmt::Display for Error {
        fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            match self {
                Self::Client(error) => write!(formatter, "{error}"),
                Self::Json(error) => write!(formatter, "a value does not fit the generated stub: {error}"),
            }
        }
    }

    impl std::error::Error for Error {}

    /// The live queries of one object.
    #[derive(Clone)]
    pub struct LiveShow {
        target: _Target,
    }

    impl LiveShow {
        /// The seats that are held or sold, in order.
        pub async fn taken(&self) -> Result<LiveQuery<Vec<String>>, Error> {
            self.target.subscribe("taken", &[]).await
        }

        /// The guest who holds a seat, or has bought it.
        pub async fn guest(&self, seat: &str) -> Result<LiveQuery<Option<String>>, Error> {
            self.target.subscribe("guest", &[_member("seat", &seat)?]).await
        }

        /// The number of seats that are sold.
        pub async fn sold(&self) -> Result<LiveQuery<u32>, Error> {
            self.target.subscribe("sold", &[]).await
        }
    }

    /// The methods of one object, as calls for a transaction.
    #[derive(Clone)]
    pub struct ShowCalls {
        target: _Target,
    }

    impl ShowCalls {
        /// See [`Show::hold`].
        pub fn hold(&self, seat: &str, who: &str, seconds: Option<u32>) -> Result<raft_kv_client::Call<Result<String, Error>>, Error> {
            Ok(self.target.prepare("hold", &[_member("seat", &seat)?, _member("who", &who)?, _member("seconds", &seconds)?]))
        }

        /// See [`Show::confirm`].
        pub fn confirm(&self, seat: &str, token: &str) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("confirm", &[_member("seat", &seat)?, _member("token", &token)?]))
        }

        /// See [`Show::taken`].
        pub fn taken(&self) -> Result<raft_kv_client::Call<Result<Vec<String>, Error>>, Error> {
            Ok(self.target.prepare("taken", &[]))
        }

        /// See [`Show::guest`].
        pub fn guest(&self, seat: &str) -> Result<raft_kv_client::Call<Result<Option<String>, Error>>, Error> {
            Ok(self.target.prepare("guest", &[_member("seat", &seat)?]))
        }

        /// See [`Show::sold`].
        pub fn sold(&self) -> Result<raft_kv_client::Call<Result<u32, Error>>, Error> {
            Ok(self.target.prepare("sold", &[]))
        }

        /// See [`Show::cancel`].
        pub fn cancel(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("cancel", &[]))
        }
    }

    /// The objects of a keyspace.
    #[derive(Clone)]
    pub struct Objects {
        client: raft_kv_client::RaftKVClient,
    }

    impl Objects {
        /// The objects of the client's keyspace.
        pub fn new(client: &raft_kv_client::RaftKVClient) -> Self {
            Self { client: client.clone() }
        }

        /// One object, which need not exist.
        pub fn at(&self, key: impl Into<String>) -> Show {
            Show { target: _Target { objects: self.untyped(), key: key.into() } }
        }

        /// The queries of one object, to subscribe to.
        pub fn live(&self, key: impl Into<String>) -> LiveShow {
            LiveShow { target: self.at(key).target }
        }

        /// The methods of one object, to add to a transaction.
        pub fn calls(&self, key: impl Into<String>) -> ShowCalls {
            ShowCalls { target: self.at(key).target }
        }

        /// The same objects without types, to list their keys.
        pub fn untyped(&self) -> raft_kv_client::Objects {
            self.client.objects()
        }

        /// Watches the events of one object.
        pub async fn watch(&self, key: &str) -> Result<Watch, Error> {
            let options = raft_kv_client::WatchOptions::topic(key.to_owned());
            self.watch_with(options.routing_key(key.to_owned())).await
        }

        /// Watches the events of all objects.
        pub async fn watch_all(&self) -> Result<Watch, Error> {
            self.watch_with(raft_kv_client::WatchOptions::topic_prefix(String::new())).await
        }

        /// Watches with options, such as a token to resume from. An event's topic is its object's key.
        pub async fn watch_with(&self, options: raft_kv_client::WatchOptions) -> Result<Watch, Error> {
            let watch = self.client.watch_with(options).await.map_err(Error::Client)?;
            Ok(Watch { watch, unread: Vec::new(), before: String::new() })
        }
    }

    /// The events of objects, in order for each object.
    pub struct Watch {
        watch: raft_kv_client::Watch,
        /// The rest of a batch, in reverse.
        unread: Vec<raft_kv_client::Event>,
        before: String,
    }

    impl Watch {
        /// Waits for an event, and returns it after its object's key. It is cancel-safe, and the watch goes
        /// on after [`Error::Json`].
        pub async fn next(&mut self) -> Result<(String, Change), Error> {
            loop {
                if let Some(event) = self.unread.pop() {
                    let data = serde_json::from_slice(&event.value).map_err(Error::Json)?;
                    return Ok((String::from_utf8_lossy(&event.key).into_owned(), data));
                }
                self.before = self.watch.token().to_owned();
                self.unread = self.watch.next().await.map_err(Error::Client)?;
                self.unread.reverse();
            }
        }

        /// A position from which to resume. It may be before the last events, but skips none.
        pub fn token(&self) -> &str {
            if self.unread.is_empty() { self.watch.token() } else { &self.before }
        }
    }

    #[derive(Clone)]
    struct _Target {
        objects: raft_kv_client::Objects,
        key: String,
    }

    impl _Target {
        async fn call<_T: serde::de::DeserializeOwned>(&self, method: &str, members: &[String]) -> Result<_T, Error> {
            let result = self.objects.call(&self.key, method, &_object(members)).await;
            serde_json::from_slice(&result.map_err(Error::Client)?).map_err(Error::Json)
        }

        fn prepare<_T: serde::de::DeserializeOwned>(&self, method: &str, members: &[String]) -> raft_kv_client::Call<Result<_T, Error>> {
            let call = self.objects.prepare(&self.key, method, &_object(members));
            call.decoded_by(|result| serde_json::from_slice(&result).map_err(Error::Json))
        }

        async fn query<_T: serde::de::DeserializeOwned>(&self, method: &str, members: &[String]) -> Result<_T, Error> {
            let result = self.objects.query(&self.key, method, &_object(members)).await;
            serde_json::from_slice(&result.map_err(Error::Client)?).map_err(Error::Json)
        }
    }

    fn _member(name: &str, value: &impl serde::Serialize) -> Result<String, Error> {
        Ok(format!("\"{name}\":{}", serde_json::to_string(value).map_err(Error::Json)?))
    }

    /// Empty for an argument that is left out.
    fn _optional(name: &str, value: Option<impl serde::Serialize>) -> Result<String, Error> {
        value.map_or(Ok(String::new()), |value| _member(name, &value))
    }

    fn _object(members: &[String]) -> String {
        let given: Vec<&str> = members.iter().map(String::as_str).filter(|member| !member.is_empty()).collect();
        format!("{{{}}}", given.join(","))
    }

    /// Reads a member that is present, even as null, as `Some`.
    fn _present<'de, _D: serde::Deserializer<'de>, _T: serde::Deserialize<'de>>(from: _D) -> Result<Option<_T>, _D::Error> {
        _T::deserialize(from).map(Some)
    }

    /// A subscription to a query. Dropping it unsubscribes.
    pub struct LiveQuery<_T> {
        subscription: raft_kv_client::Subscription,
        result: std::marker::PhantomData<fn() -> _T>,
    }

    impl<_T: serde::de::DeserializeOwned> LiveQuery<_T> {
        /// Waits for the first result, and after that for a changed one.
        pub async fn next(&mut self) -> Result<_T, Error> {
            serde_json::from_slice(&self.subscription.next().await.map_err(Error::Client)?).map_err(Error::Json)
        }

        /// Whether the last error was final. After any other, results go on.
        pub fn is_ended(&self) -> bool {
            self.subscription.is_ended()
        }
    }

    impl _Target {
        async fn subscribe<_T>(&self, method: &str, members: &[String]) -> Result<LiveQuery<_T>, Error> {
            let subscription = self.objects.subscribe(&self.key, method, &_object(members)).await;
            Ok(LiveQuery { subscription: subscription.map_err(Error::Client)?, result: std::marker::PhantomData })
        }
    }
}
