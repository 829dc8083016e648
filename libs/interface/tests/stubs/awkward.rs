// Written by `raft-kv-plugin generate`. Generate it again instead of editing it.

#[allow(unused_imports)]
pub use self::stub::*;

#[rustfmt::skip]
#[allow(dead_code, missing_docs, nonstandard_style, clippy::all, clippy::pedantic, rustdoc::all)]
mod stub {
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "t")]
    pub enum Adjacent {
        Unit,
        New {
            c: String,
        },
        Pair {
            c: (i8, bool),
        },
    }

    pub type Alias = Untagged;

    pub type AsyncWatch = String;

    pub type Circle = serde_json::Value;

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub enum Colour {
        #[serde(rename = "dark-red")]
        DarkRed,
        #[serde(rename = "Self")]
        Self_,
        #[serde(rename = "1 \"st\"")]
        N1St,
    }

    /// Collides with a name of the stubs.
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Error_ {
        #[serde(rename = "__proto__")]
        pub proto: String,
        #[serde(rename = "a-b")]
        pub a_b: i128,
        #[serde(rename = "a_b")]
        pub a_b_: (u8,),
        #[serde(rename = "fn")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub fn_: Option<bool>,
        /// type: ignore
        /// A keyword.
        pub from: String,
        pub list: Vec<u8>,
        pub self_: u8,
    }

    pub type ErrorName_ = i64;

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub enum External {
        /// Nothing.
        Unit,
        New(String),
        Pair(u8, String),
        Fields {
            at: String,
        },
        Again(Box<External>),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "t")]
    pub enum Flat {
        Unit {
            id: u32,
        },
        New {
            c: String,
            id: u32,
        },
        Pair {
            c: (i8, bool),
            id: u32,
        },
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(transparent)]
    pub struct Forest(pub Vec<Forest>);

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct GrößeU6f22 {
        #[serde(rename = "")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub n: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub größe: Option<f64>,
        #[serde(rename = "漢")]
        #[serde(default, deserialize_with = "_present")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub u6f22: Option<serde_json::Value>,
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    pub enum Internal {
        Unit,
        Fields {
            type_: u64,
        },
        New {
            id: Option<String>,
            x: f64,
        },
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub enum Mixed {
        Known,
        #[serde(untagged)]
        Integer(u32),
    }

    pub type None_ = ();

    pub type Objects_ = Option<String>;

    pub type Open = std::collections::BTreeMap<String, serde_json::Value>;

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(untagged)]
    pub enum PatchAmount {
        Integer(u64),
        Float(f64),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Patch {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub amount: Option<PatchAmount>,
        #[serde(default, deserialize_with = "_present")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub extra: Option<serde_json::Value>,
        #[serde(default, deserialize_with = "_present")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub note: Option<Option<String>>,
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Point {
        pub id: Option<String>,
        pub x: f64,
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct PromiseByColour {
        #[serde(rename = "1 \"st\"")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub n1_st: Option<u8>,
        #[serde(rename = "Self")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub self_: Option<u8>,
        #[serde(rename = "dark-red")]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dark_red: Option<u8>,
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Promise {
        pub any: serde_json::Value,
        pub by_colour: PromiseByColour,
        pub by_number: std::collections::BTreeMap<String, String>,
        pub fixed: Vec<f64>,
        pub unit: (),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub enum ResultOfUint8OrString {
        Ok(u8),
        Err(String),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "t")]
    pub enum TagOrPair {
        #[serde(rename = "a")]
        A,
        #[serde(untagged)]
        List((serde_json::Value, serde_json::Value)),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct Tree {
        pub at: Option<String>,
        pub children: Vec<Tree>,
        /// Ends */ with a "quote"
        pub next: Option<Box<Tree>>,
    }

    pub type Unknown = serde_json::Value;

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(untagged)]
    pub enum Untagged {
        Null(()),
        Integer(i64),
        V {
            v: String,
        },
        V_ {
            v: u32,
        },
        List(Vec<Untagged>),
    }

    pub type Self_ = Vec<Alias>;

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub enum InlineValueKind {
        #[serde(rename = "a")]
        A,
        #[serde(rename = "b")]
        B,
        #[serde(untagged)]
        Null(()),
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    pub struct InlineValue {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub circle: Option<Circle>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub kind: Option<InlineValueKind>,
    }

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(untagged)]
    pub enum InlineResult {
        Integer(i64),
        Text(String),
    }

    /// Ends */ comments, """strings""" and ''' lines    \N
    /// @ts-expect-error
    ///
    /// ```text
    /// not code
    /// ```
    ///
    /// indented "\
    #[derive(Clone)]
    pub struct Watch_ {
        target: _Target,
    }

    impl Watch_ {
        pub async fn colour(&self, value: &Colour) -> Result<Colour, Error> {
            self.target.query("colour", &[_member("value", &value)?]).await
        }

        pub async fn external(&self, value: &External) -> Result<External, Error> {
            self.target.query("external", &[_member("value", &value)?]).await
        }

        pub async fn internal(&self, value: &Internal) -> Result<Internal, Error> {
            self.target.query("internal", &[_member("value", &value)?]).await
        }

        pub async fn adjacent(&self, value: &Adjacent) -> Result<Adjacent, Error> {
            self.target.query("adjacent", &[_member("value", &value)?]).await
        }

        pub async fn untagged(&self, value: &Untagged) -> Result<Untagged, Error> {
            self.target.query("untagged", &[_member("value", &value)?]).await
        }

        pub async fn mixed(&self, value: &Mixed) -> Result<Mixed, Error> {
            self.target.query("mixed", &[_member("value", &value)?]).await
        }

        pub async fn tree(&self, value: &Tree) -> Result<Tree, Error> {
            self.target.query("tree", &[_member("value", &value)?]).await
        }

        pub async fn forest(&self, value: &Forest) -> Result<Forest, Error> {
            self.target.query("forest", &[_member("value", &value)?]).await
        }

        pub async fn flat(&self, value: &Flat) -> Result<Flat, Error> {
            self.target.query("flat", &[_member("value", &value)?]).await
        }

        pub async fn open(&self, value: &Open) -> Result<Open, Error> {
            self.target.query("open", &[_member("value", &value)?]).await
        }

        pub async fn error(&self, value: &Error_) -> Result<Error_, Error> {
            self.target.query("error", &[_member("value", &value)?]).await
        }

        pub async fn promise(&self, value: &Promise) -> Result<Promise, Error> {
            self.target.query("promise", &[_member("value", &value)?]).await
        }

        pub async fn objects(&self, value: &Objects_) -> Result<Objects_, Error> {
            self.target.query("objects", &[_member("value", &value)?]).await
        }

        pub async fn list(&self, value: &[(String, Option<ResultOfUint8OrString>)]) -> Result<Vec<(String, Option<ResultOfUint8OrString>)>, Error> {
            self.target.query("list", &[_member("value", &value)?]).await
        }

        /// Ends */ comments, """strings""" and ''' lines    \N
        /// @ts-expect-error
        ///
        /// ```text
        /// not code
        /// ```
        ///
        /// indented "\
        ///
        /// Errors: `self`, `name`, `taken`, `Taken`.
        pub async fn then(&self, self_: &str, stale: &str, from: &str, type_: &str, call: Option<&None_>, str: Option<&str>) -> Result<serde_json::Value, Error> {
            self.target.call("then", &[_member("self", &self_)?, _member("stale", &stale)?, _member("from", &from)?, _member("type", &type_)?, _member("_call", &call)?, _member("str", &str)?]).await
        }

        pub async fn call(&self) -> Result<(), Error> {
            self.target.call("call", &[]).await
        }

        pub async fn key(&self) -> Result<(), Error> {
            self.target.call("key", &[]).await
        }

        pub async fn show(&self) -> Result<(), Error> {
            self.target.call("show", &[]).await
        }

        pub async fn watch(&self) -> Result<(), Error> {
            self.target.call("watch", &[]).await
        }

        pub async fn delete(&self) -> Result<(), Error> {
            self.target.call("delete", &[]).await
        }

        pub async fn new(&self) -> Result<(), Error> {
            self.target.call("new", &[]).await
        }

        pub async fn import(&self) -> Result<(), Error> {
            self.target.call("import", &[]).await
        }

        pub async fn clone(&self) -> Result<(), Error> {
            self.target.call("clone", &[]).await
        }

        pub async fn init(&self) -> Result<(), Error> {
            self.target.call("__init__", &[]).await
        }

        pub async fn to_json(&self) -> Result<(), Error> {
            self.target.call("toJSON", &[]).await
        }

        pub async fn inline(&self, value: Option<&InlineValue>) -> Result<Vec<InlineResult>, Error> {
            self.target.call("inline", &[_member("value", &value)?]).await
        }

        pub async fn edit(&self, coupon: Option<Option<&str>>, extra: impl Into<Option<&serde_json::Value>>, count: i64) -> Result<i64, Error> {
            self.target.call("edit", &[_optional("coupon", coupon)?, _optional("extra", extra.into())?, _member("count", &count)?]).await
        }

        pub async fn patch(&self, value: &Patch) -> Result<Patch, Error> {
            self.target.query("patch", &[_member("value", &value)?]).await
        }
    }

    #[derive(Clone)]
    pub struct Async {
        target: _Target,
    }

    impl Async {
        pub async fn paint(&self, colour: &Colour) -> Result<serde_json::Value, Error> {
            self.target.call("paint", &[_member("colour", &colour)?]).await
        }
    }

    #[derive(Clone)]
    pub struct Tree_ {
        target: _Target,
    }

    impl Tree_ {
    }

    /// The errors that the methods declare.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ErrorName {
        /// */ """
        Taken,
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
        /// */ """
        Name,
        /// The call names something that does not exist.
        NotFound,
        /// The object is not in the state that the call requires.
        Precondition,
        /// */ """
        Self_,
        /// */ """
        Taken_,
        /// The running version has no such method.
        UnknownMethod,
    }

    impl ErrorName {
        fn parse(name: &str) -> Option<Self> {
            match name {
                "Taken" => Some(Self::Taken),
                "conflict" => Some(Self::Conflict),
                "exhausted" => Some(Self::Exhausted),
                "forbidden" => Some(Self::Forbidden),
                "internal" => Some(Self::Internal),
                "invalid" => Some(Self::Invalid),
                "invalid_argument" => Some(Self::InvalidArgument),
                "name" => Some(Self::Name),
                "not_found" => Some(Self::NotFound),
                "precondition" => Some(Self::Precondition),
                "self" => Some(Self::Self_),
                "taken" => Some(Self::Taken_),
                "unknown_method" => Some(Self::UnknownMethod),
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
    pub struct LiveWatch_ {
        target: _Target,
    }

    impl LiveWatch_ {
        pub async fn colour(&self, value: &Colour) -> Result<LiveQuery<Colour>, Error> {
            self.target.subscribe("colour", &[_member("value", &value)?]).await
        }

        pub async fn external(&self, value: &External) -> Result<LiveQuery<External>, Error> {
            self.target.subscribe("external", &[_member("value", &value)?]).await
        }

        pub async fn internal(&self, value: &Internal) -> Result<LiveQuery<Internal>, Error> {
            self.target.subscribe("internal", &[_member("value", &value)?]).await
        }

        pub async fn adjacent(&self, value: &Adjacent) -> Result<LiveQuery<Adjacent>, Error> {
            self.target.subscribe("adjacent", &[_member("value", &value)?]).await
        }

        pub async fn untagged(&self, value: &Untagged) -> Result<LiveQuery<Untagged>, Error> {
            self.target.subscribe("untagged", &[_member("value", &value)?]).await
        }

        pub async fn mixed(&self, value: &Mixed) -> Result<LiveQuery<Mixed>, Error> {
            self.target.subscribe("mixed", &[_member("value", &value)?]).await
        }

        pub async fn tree(&self, value: &Tree) -> Result<LiveQuery<Tree>, Error> {
            self.target.subscribe("tree", &[_member("value", &value)?]).await
        }

        pub async fn forest(&self, value: &Forest) -> Result<LiveQuery<Forest>, Error> {
            self.target.subscribe("forest", &[_member("value", &value)?]).await
        }

        pub async fn flat(&self, value: &Flat) -> Result<LiveQuery<Flat>, Error> {
            self.target.subscribe("flat", &[_member("value", &value)?]).await
        }

        pub async fn open(&self, value: &Open) -> Result<LiveQuery<Open>, Error> {
            self.target.subscribe("open", &[_member("value", &value)?]).await
        }

        pub async fn error(&self, value: &Error_) -> Result<LiveQuery<Error_>, Error> {
            self.target.subscribe("error", &[_member("value", &value)?]).await
        }

        pub async fn promise(&self, value: &Promise) -> Result<LiveQuery<Promise>, Error> {
            self.target.subscribe("promise", &[_member("value", &value)?]).await
        }

        pub async fn objects(&self, value: &Objects_) -> Result<LiveQuery<Objects_>, Error> {
            self.target.subscribe("objects", &[_member("value", &value)?]).await
        }

        pub async fn list(&self, value: &[(String, Option<ResultOfUint8OrString>)]) -> Result<LiveQuery<Vec<(String, Option<ResultOfUint8OrString>)>>, Error> {
            self.target.subscribe("list", &[_member("value", &value)?]).await
        }

        pub async fn patch(&self, value: &Patch) -> Result<LiveQuery<Patch>, Error> {
            self.target.subscribe("patch", &[_member("value", &value)?]).await
        }
    }

    /// The methods of one object, as calls for a transaction.
    #[derive(Clone)]
    pub struct Watch_Calls {
        target: _Target,
    }

    impl Watch_Calls {
        /// See [`Watch_::colour`].
        pub fn colour(&self, value: &Colour) -> Result<raft_kv_client::Call<Result<Colour, Error>>, Error> {
            Ok(self.target.prepare("colour", &[_member("value", &value)?]))
        }

        /// See [`Watch_::external`].
        pub fn external(&self, value: &External) -> Result<raft_kv_client::Call<Result<External, Error>>, Error> {
            Ok(self.target.prepare("external", &[_member("value", &value)?]))
        }

        /// See [`Watch_::internal`].
        pub fn internal(&self, value: &Internal) -> Result<raft_kv_client::Call<Result<Internal, Error>>, Error> {
            Ok(self.target.prepare("internal", &[_member("value", &value)?]))
        }

        /// See [`Watch_::adjacent`].
        pub fn adjacent(&self, value: &Adjacent) -> Result<raft_kv_client::Call<Result<Adjacent, Error>>, Error> {
            Ok(self.target.prepare("adjacent", &[_member("value", &value)?]))
        }

        /// See [`Watch_::untagged`].
        pub fn untagged(&self, value: &Untagged) -> Result<raft_kv_client::Call<Result<Untagged, Error>>, Error> {
            Ok(self.target.prepare("untagged", &[_member("value", &value)?]))
        }

        /// See [`Watch_::mixed`].
        pub fn mixed(&self, value: &Mixed) -> Result<raft_kv_client::Call<Result<Mixed, Error>>, Error> {
            Ok(self.target.prepare("mixed", &[_member("value", &value)?]))
        }

        /// See [`Watch_::tree`].
        pub fn tree(&self, value: &Tree) -> Result<raft_kv_client::Call<Result<Tree, Error>>, Error> {
            Ok(self.target.prepare("tree", &[_member("value", &value)?]))
        }

        /// See [`Watch_::forest`].
        pub fn forest(&self, value: &Forest) -> Result<raft_kv_client::Call<Result<Forest, Error>>, Error> {
            Ok(self.target.prepare("forest", &[_member("value", &value)?]))
        }

        /// See [`Watch_::flat`].
        pub fn flat(&self, value: &Flat) -> Result<raft_kv_client::Call<Result<Flat, Error>>, Error> {
            Ok(self.target.prepare("flat", &[_member("value", &value)?]))
        }

        /// See [`Watch_::open`].
        pub fn open(&self, value: &Open) -> Result<raft_kv_client::Call<Result<Open, Error>>, Error> {
            Ok(self.target.prepare("open", &[_member("value", &value)?]))
        }

        /// See [`Watch_::error`].
        pub fn error(&self, value: &Error_) -> Result<raft_kv_client::Call<Result<Error_, Error>>, Error> {
            Ok(self.target.prepare("error", &[_member("value", &value)?]))
        }

        /// See [`Watch_::promise`].
        pub fn promise(&self, value: &Promise) -> Result<raft_kv_client::Call<Result<Promise, Error>>, Error> {
            Ok(self.target.prepare("promise", &[_member("value", &value)?]))
        }

        /// See [`Watch_::objects`].
        pub fn objects(&self, value: &Objects_) -> Result<raft_kv_client::Call<Result<Objects_, Error>>, Error> {
            Ok(self.target.prepare("objects", &[_member("value", &value)?]))
        }

        /// See [`Watch_::list`].
        pub fn list(&self, value: &[(String, Option<ResultOfUint8OrString>)]) -> Result<raft_kv_client::Call<Result<Vec<(String, Option<ResultOfUint8OrString>)>, Error>>, Error> {
            Ok(self.target.prepare("list", &[_member("value", &value)?]))
        }

        /// See [`Watch_::then`].
        pub fn then(&self, self_: &str, stale: &str, from: &str, type_: &str, call: Option<&None_>, str: Option<&str>) -> Result<raft_kv_client::Call<Result<serde_json::Value, Error>>, Error> {
            Ok(self.target.prepare("then", &[_member("self", &self_)?, _member("stale", &stale)?, _member("from", &from)?, _member("type", &type_)?, _member("_call", &call)?, _member("str", &str)?]))
        }

        /// See [`Watch_::call`].
        pub fn call(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("call", &[]))
        }

        /// See [`Watch_::key`].
        pub fn key(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("key", &[]))
        }

        /// See [`Watch_::show`].
        pub fn show(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("show", &[]))
        }

        /// See [`Watch_::watch`].
        pub fn watch(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("watch", &[]))
        }

        /// See [`Watch_::delete`].
        pub fn delete(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("delete", &[]))
        }

        /// See [`Watch_::new`].
        pub fn new(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("new", &[]))
        }

        /// See [`Watch_::import`].
        pub fn import(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("import", &[]))
        }

        /// See [`Watch_::clone`].
        pub fn clone(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("clone", &[]))
        }

        /// See [`Watch_::init`].
        pub fn init(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("__init__", &[]))
        }

        /// See [`Watch_::to_json`].
        pub fn to_json(&self) -> Result<raft_kv_client::Call<Result<(), Error>>, Error> {
            Ok(self.target.prepare("toJSON", &[]))
        }

        /// See [`Watch_::inline`].
        pub fn inline(&self, value: Option<&InlineValue>) -> Result<raft_kv_client::Call<Result<Vec<InlineResult>, Error>>, Error> {
            Ok(self.target.prepare("inline", &[_member("value", &value)?]))
        }

        /// See [`Watch_::edit`].
        pub fn edit<'a>(&self, coupon: Option<Option<&str>>, extra: impl Into<Option<&'a serde_json::Value>>, count: i64) -> Result<raft_kv_client::Call<Result<i64, Error>>, Error> {
            Ok(self.target.prepare("edit", &[_optional("coupon", coupon)?, _optional("extra", extra.into())?, _member("count", &count)?]))
        }

        /// See [`Watch_::patch`].
        pub fn patch(&self, value: &Patch) -> Result<raft_kv_client::Call<Result<Patch, Error>>, Error> {
            Ok(self.target.prepare("patch", &[_member("value", &value)?]))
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
        pub fn at(&self, key: impl Into<String>) -> Watch_ {
            Watch_ { target: _Target { objects: self.untyped(), key: key.into() } }
        }

        /// The queries of one object, to subscribe to.
        pub fn live(&self, key: impl Into<String>) -> LiveWatch_ {
            LiveWatch_ { target: self.at(key).target }
        }

        /// The methods of one object, to add to a transaction.
        pub fn calls(&self, key: impl Into<String>) -> Watch_Calls {
            Watch_Calls { target: self.at(key).target }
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
        pub async fn next(&mut self) -> Result<(String, Option<Vec<External>>), Error> {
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

    /// The live queries of one object.
    #[derive(Clone)]
    pub struct LiveAsync {
        target: _Target,
    }

    impl LiveAsync {
    }

    /// The methods of one object, as calls for a transaction.
    #[derive(Clone)]
    pub struct AsyncCalls {
        target: _Target,
    }

    impl AsyncCalls {
        /// See [`Async::paint`].
        pub fn paint(&self, colour: &Colour) -> Result<raft_kv_client::Call<Result<serde_json::Value, Error>>, Error> {
            Ok(self.target.prepare("paint", &[_member("colour", &colour)?]))
        }
    }

    /// The objects of a keyspace.
    #[derive(Clone)]
    pub struct AsyncObjects {
        client: raft_kv_client::RaftKVClient,
    }

    impl AsyncObjects {
        /// The objects of the client's keyspace.
        pub fn new(client: &raft_kv_client::RaftKVClient) -> Self {
            Self { client: client.clone() }
        }

        /// One object, which need not exist.
        pub fn at(&self, key: impl Into<String>) -> Async {
            Async { target: _Target { objects: self.untyped(), key: key.into() } }
        }

        /// The queries of one object, to subscribe to.
        pub fn live(&self, key: impl Into<String>) -> LiveAsync {
            LiveAsync { target: self.at(key).target }
        }

        /// The methods of one object, to add to a transaction.
        pub fn calls(&self, key: impl Into<String>) -> AsyncCalls {
            AsyncCalls { target: self.at(key).target }
        }

        /// The same objects without types, to list their keys.
        pub fn untyped(&self) -> raft_kv_client::Objects {
            self.client.objects().of_type("Async")
        }

        /// Watches the events of one object.
        pub async fn watch(&self, key: &str) -> Result<AsyncWatch_, Error> {
            let options = raft_kv_client::WatchOptions::topic(key.to_owned());
            self.watch_with(options.routing_key(key.to_owned())).await
        }

        /// Watches the events of all objects.
        pub async fn watch_all(&self) -> Result<AsyncWatch_, Error> {
            self.watch_with(raft_kv_client::WatchOptions::topic_prefix(String::new())).await
        }

        /// Watches with options, such as a token to resume from. An event's topic is its object's key.
        pub async fn watch_with(&self, options: raft_kv_client::WatchOptions) -> Result<AsyncWatch_, Error> {
            let watch = self.client.watch_with(options.of_type("Async")).await.map_err(Error::Client)?;
            Ok(AsyncWatch_ { watch, unread: Vec::new(), before: String::new() })
        }
    }

    /// The events of objects, in order for each object.
    pub struct AsyncWatch_ {
        watch: raft_kv_client::Watch,
        /// The rest of a batch, in reverse.
        unread: Vec<raft_kv_client::Event>,
        before: String,
    }

    impl AsyncWatch_ {
        /// Waits for an event, and returns it after its object's key. It is cancel-safe, and the watch goes
        /// on after [`Error::Json`].
        pub async fn next(&mut self) -> Result<(String, f64), Error> {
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

    /// The live queries of one object.
    #[derive(Clone)]
    pub struct LiveTree_ {
        target: _Target,
    }

    impl LiveTree_ {
    }

    /// The methods of one object, as calls for a transaction.
    #[derive(Clone)]
    pub struct Tree_Calls {
        target: _Target,
    }

    impl Tree_Calls {
    }

    /// The objects of a keyspace.
    #[derive(Clone)]
    pub struct TreeObjects {
        client: raft_kv_client::RaftKVClient,
    }

    impl TreeObjects {
        /// The objects of the client's keyspace.
        pub fn new(client: &raft_kv_client::RaftKVClient) -> Self {
            Self { client: client.clone() }
        }

        /// One object, which need not exist.
        pub fn at(&self, key: impl Into<String>) -> Tree_ {
            Tree_ { target: _Target { objects: self.untyped(), key: key.into() } }
        }

        /// The queries of one object, to subscribe to.
        pub fn live(&self, key: impl Into<String>) -> LiveTree_ {
            LiveTree_ { target: self.at(key).target }
        }

        /// The methods of one object, to add to a transaction.
        pub fn calls(&self, key: impl Into<String>) -> Tree_Calls {
            Tree_Calls { target: self.at(key).target }
        }

        /// The same objects without types, to list their keys.
        pub fn untyped(&self) -> raft_kv_client::Objects {
            self.client.objects().of_type("Tree")
        }

        /// Watches the events of one object.
        pub async fn watch(&self, key: &str) -> Result<TreeWatch, Error> {
            let options = raft_kv_client::WatchOptions::topic(key.to_owned());
            self.watch_with(options.routing_key(key.to_owned())).await
        }

        /// Watches the events of all objects.
        pub async fn watch_all(&self) -> Result<TreeWatch, Error> {
            self.watch_with(raft_kv_client::WatchOptions::topic_prefix(String::new())).await
        }

        /// Watches with options, such as a token to resume from. An event's topic is its object's key.
        pub async fn watch_with(&self, options: raft_kv_client::WatchOptions) -> Result<TreeWatch, Error> {
            let watch = self.client.watch_with(options.of_type("Tree")).await.map_err(Error::Client)?;
            Ok(TreeWatch { watch, unread: Vec::new(), before: String::new() })
        }
    }

    /// The events of objects, in order for each object.
    pub struct TreeWatch {
        watch: raft_kv_client::Watch,
        /// The rest of a batch, in reverse.
        unread: Vec<raft_kv_client::Event>,
        before: String,
    }

    impl TreeWatch {
        /// Waits for an event, and returns it after its object's key. It is cancel-safe, and the watch goes
        /// on after [`Error::Json`].
        pub async fn next(&mut self) -> Result<(String, serde_json::Value), Error> {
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
