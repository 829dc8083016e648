//! Transactions: calls on any keys of one keyspace that take effect together or not at all.

use std::{
    convert::identity,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use raft_kv_proto::v1::{TransactionCall, transaction_call::Action};

use crate::{Error, IntoBytes, RaftKVClient, Result, call::Cluster};

/// A command, query or method for a transaction, whose result is a `T`.
/// [`Objects::prepare`](crate::Objects::prepare) and the generated stubs make those of methods.
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until its transaction commits"]
pub struct Call<T = Bytes> {
    wire: TransactionCall,
    /// The keyspace of a method's object, or why the method cannot be called.
    origin: Option<Result<Arc<Cluster>>>,
    decode: fn(Bytes) -> T,
}

impl Call {
    /// A command of the keyspace's plugin, as in [`RaftKVClient::apply`].
    pub fn command(key: impl IntoBytes, command: impl IntoBytes) -> Self {
        Self::new(key.into_bytes(), Action::Command(command.into_bytes()))
    }

    /// A query of the keyspace's plugin, as in [`RaftKVClient::query`].
    pub fn query(key: impl IntoBytes, request: impl IntoBytes) -> Self {
        Self::new(key.into_bytes(), Action::Query(request.into_bytes()))
    }

    pub(crate) fn method(
        origin: Result<Arc<Cluster>>,
        key: &str,
        method: String,
        arguments: &str,
    ) -> Self {
        let mut call = Self::new(key.into_bytes(), Action::Method(method));
        (call.wire.arguments, call.origin) = (arguments.to_owned(), Some(origin));
        call
    }

    fn new(key: Bytes, action: Action) -> Self {
        let mut wire = TransactionCall::default();
        (wire.key, wire.action) = (key, Some(action));
        Self { wire, origin: None, decode: identity }
    }

    /// Sets the function with which [`Committed::get`] reads the result.
    pub fn decoded_by<T>(self, decode: fn(Bytes) -> T) -> Call<T> {
        Call { wire: self.wire, origin: self.origin, decode }
    }
}

impl<T> Call<T> {
    /// Aborts the transaction with [`Error::Conflict`] unless the answer begins with `prefix`. It is for
    /// plugins that report a refusal in an ordinary answer. In text, a number must match whole.
    ///
    /// The node refuses an empty prefix. To check a value that you read, use [`Self::expecting_exactly`].
    pub fn expecting(mut self, prefix: impl IntoBytes) -> Self {
        self.wire.expect = Some(prefix.into_bytes());
        self
    }

    /// Aborts the transaction with [`Error::Conflict`] unless the answer equals `answer`, which may be empty.
    pub fn expecting_exactly(mut self, answer: impl IntoBytes) -> Self {
        self.wire.expect_exact = Some(answer.into_bytes());
        self
    }
}

/// Collects calls with results of different types; made by [`RaftKVClient::transaction`]. Nothing is sent
/// or locked before [`commit`](Self::commit).
#[derive(Debug)]
#[must_use = "a transaction does nothing until it commits"]
pub struct Transaction {
    client: RaftKVClient,
    id: u64,
    calls: Vec<Call>,
}

/// Stands for the result of a call, which [`Committed::get`] gives.
#[derive(Debug)]
pub struct CallHandle<T> {
    transaction: u64,
    position: usize,
    decode: fn(Bytes) -> T,
}

impl<T> CallHandle<T> {
    /// The call's position, as in [`TransactionError::call`].
    pub fn position(&self) -> usize {
        self.position
    }
}

/// The results of a transaction that has taken effect.
#[derive(Clone, Debug)]
pub struct Committed {
    transaction: u64,
    results: Vec<Bytes>,
}

impl Committed {
    /// The result of one call.
    ///
    /// # Panics
    /// If the call was added to another transaction.
    #[track_caller]
    pub fn get<T>(&self, call: CallHandle<T>) -> T {
        assert!(call.transaction == self.transaction, "the call belongs to another transaction");
        (call.decode)(self.results[call.position].clone())
    }
}

/// Why a transaction failed. No call took effect, unless [`Error::may_have_taken_effect`]: then all or none did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransactionError {
    /// The position of the call that failed, from 0; `None` if the error is of the whole transaction.
    pub call: Option<usize>,
    /// The error that the call would have had alone, or that of the transaction.
    pub error: Error,
}

impl fmt::Display for TransactionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.call {
            Some(call) => write!(f, "the call at position {call} failed: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

impl std::error::Error for TransactionError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.error.source()
    }
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        Self { call: None, error }
    }
}

/// Drops the position.
impl From<TransactionError> for Error {
    fn from(failed: TransactionError) -> Self {
        failed.error
    }
}

impl Transaction {
    /// Adds a call, which will see the effects of the earlier ones.
    pub fn add<T>(&mut self, call: Call<T>) -> CallHandle<T> {
        let Call { wire, origin, decode } = call;
        self.calls.push(Call { wire, origin, decode: identity });
        CallHandle { transaction: self.id, position: self.calls.len() - 1, decode }
    }

    /// Runs the calls, as [`RaftKVClient::transact`] does.
    pub async fn commit(self) -> Result<Committed, TransactionError> {
        let results = self.client.transact(self.calls).await?;
        Ok(Committed { transaction: self.id, results })
    }
}

impl RaftKVClient {
    /// Begins a transaction with typed results.
    pub fn transaction(&self) -> Transaction {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        Transaction { client: self.clone(), id, calls: Vec::new() }
    }

    /// Runs 1 to 128 calls, of at most 8 MiB, together or not at all, and gives their results in order.
    /// They run as this client's user. A retry takes effect once.
    ///
    /// # Errors
    /// The error of a call that failed, with its position. [`Error::InvalidArgument`] if the transaction is
    /// too large, or calls an object of another keyspace.
    pub async fn transact(
        &self,
        calls: impl IntoIterator<Item = Call>,
    ) -> Result<Vec<Bytes>, TransactionError> {
        let (calls, mut wires) = (Vec::from_iter(calls), Vec::new());
        for Call { wire, origin, decode: _ } in &calls {
            let failed = |error| TransactionError { call: Some(wires.len()), error };
            if let Some(origin) = origin.clone().transpose().map_err(failed)?
                && !Arc::ptr_eq(&origin, &self.cluster)
            {
                Box::pin(self.cluster.check_same_keyspace(&origin)).await.map_err(failed)?;
            }
            wires.push(wire.clone());
        }
        let results = self.cluster.transact(wires).await?;
        if results.len() != calls.len() {
            let message = format!("{} of {} calls", results.len(), calls.len());
            return Err(Error::BadResponse { message }.into());
        }
        Ok(calls.iter().zip(results).map(|(call, result)| (call.decode)(result)).collect())
    }
}
