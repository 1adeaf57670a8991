//! Transactions: conditions and two branches. One of the branches is executed atomically, in one revision.
//!
//! ```no_run
//! use oarlock_client::{Client, compare, op};
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let outcome = client
//!     .txn()
//!     .when(compare::version("/seat/12").eq(0_u64))
//!     .then(op::put("/seat/12", "alice"))
//!     .otherwise(op::get("/seat/12"))
//!     .await?;
//! match outcome.first_record() {
//!     None => println!("taken at revision {}", outcome.revision),
//!     Some(taken) => println!("{} was faster", taken.text()),
//! }
//! # Ok(())
//! # }
//! ```

use crate::error::{Error, Result};
use crate::milliseconds::whole_ms;
use crate::site::Covered;
use crate::target::OperationTarget;
use crate::types::{KeyValue, Token};
use bytes::Bytes;
use futures::future::BoxFuture;
use oarlock_proto::v1;
use std::future::IntoFuture;
use std::time::Duration;

/// Transaction that was not sent yet.
#[must_use = "nothing happens until it is awaited"]
pub struct Txn {
    target: OperationTarget,
    request: v1::TxnRequest,
}

impl Txn {
    pub(crate) fn new(target: OperationTarget) -> Self {
        Self { target, request: v1::TxnRequest { txn: Some(v1::Txn::default()), ..Default::default() } }
    }

    fn body(&mut self) -> &mut v1::Txn {
        self.request.txn.get_or_insert_default()
    }

    /// Adds a condition. The `then` branch is executed if all conditions are met.
    pub fn when(mut self, condition: v1::Compare) -> Self {
        self.body().compare.push(condition);
        self
    }

    /// Adds an operation to the branch that is executed if all conditions are met. Operations are executed in the order
    /// in which they were added.
    pub fn then(mut self, op: v1::Op) -> Self {
        self.body().then.push(op);
        self
    }

    /// Adds an operation to the branch that is executed if a condition is not met.
    pub fn otherwise(mut self, op: v1::Op) -> Self {
        self.body().otherwise.push(op);
        self
    }

    /// Rejects the whole transaction unless this token is current.
    pub fn guard(mut self, token: Token) -> Self {
        self.request.options.get_or_insert_default().guards.push(token.into());
        self
    }

    /// Sets a name for the transaction, of 1 to 256 bytes. Another transaction with the same name within `retain` (at
    /// most a day) changes nothing, and returns the outcome of the first one. Use this for writes of a client; writes
    /// of a session have names automatically. If the two transactions differ, the client logs a warning.
    pub fn once(mut self, name: impl Into<Bytes>, retain: Duration) -> Self {
        let name = v1::IdempotencyKey { key: name.into(), retain_ms: whole_ms(retain) };
        self.request.options.get_or_insert_default().idempotency = Some(name);
        self
    }

    /// Completes only when the transaction survives the loss of a [site](crate::site). Call it last.
    pub fn covered(self) -> Covered<TxnOutcome> {
        let client = self.target.client().clone();
        Covered { client, write: self.into_future(), revision_of: |result| result.revision }
    }
}

impl IntoFuture for Txn {
    type Output = Result<TxnOutcome>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let response = self.target.txn(self.request).await?;
            let result = response.result.unwrap_or_default();
            let header = response.header.unwrap_or_default();
            Ok(TxnOutcome {
                revision: header.revision,
                repeated: header.repeated,
                succeeded: result.succeeded,
                results: result.results,
            })
        })
    }
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnOutcome {
    /// Revision after the transaction.
    pub revision: u64,
    /// True if an earlier attempt had already executed it.
    pub repeated: bool,
    /// True if all conditions were met.
    pub succeeded: bool,
    /// Results of the operations in the executed branch, in their order.
    pub results: Vec<v1::OpResult>,
}

impl TxnOutcome {
    fn first(&self) -> Option<&v1::op_result::Result> {
        self.results.first().and_then(|result| result.result.as_ref())
    }

    /// Returns the first record of the first operation, if that was a read that found a record.
    pub fn first_record(&self) -> Option<KeyValue> {
        match self.first() {
            Some(v1::op_result::Result::Range(range)) => range.records.first().cloned().map(Into::into),
            _ => None,
        }
    }

    /// Returns the number that the first operation has computed.
    pub fn first_number(&self) -> Result<i64> {
        match self.first() {
            Some(v1::op_result::Result::UpdatedValue(value)) => {
                let text = std::str::from_utf8(value).ok();
                text.and_then(|text| text.parse().ok()).ok_or_else(|| self.unexpected())
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Returns the key that the first operation, a sequential put, has created.
    pub fn first_key(&self) -> Result<Bytes> {
        match self.first() {
            Some(v1::op_result::Result::SequentialKey(key)) => Ok(key.clone()),
            _ => Err(self.unexpected()),
        }
    }

    fn unexpected(&self) -> Error {
        Error::Unknown {
            message: format!("it happened at revision {}, but its result was not kept", self.revision),
        }
    }
}

/// Conditions of a transaction: `compare::version("k").eq(3_u64)`.
pub mod compare {
    use crate::types::KeyRange;
    use bytes::Bytes;
    use oarlock_proto::v1::{self, compare::Op, compare::Target};

    /// Left side of a condition.
    pub struct Left<V> {
        range: v1::KeyRange,
        target: fn(V) -> Target,
    }

    impl<V> Left<V> {
        fn new(range: impl Into<KeyRange>, target: fn(V) -> Target) -> Self {
            Self { range: range.into().0, target }
        }
        fn with(self, op: Op, right: V) -> v1::Compare {
            v1::Compare { range: Some(self.range), op: op.into(), target: Some((self.target)(right)) }
        }
        /// Is equal to `right`.
        pub fn eq(self, right: impl Into<V>) -> v1::Compare {
            self.with(Op::Equal, right.into())
        }
        /// Differs from `right`.
        pub fn ne(self, right: impl Into<V>) -> v1::Compare {
            self.with(Op::NotEqual, right.into())
        }
        /// Is greater than `right`.
        pub fn gt(self, right: impl Into<V>) -> v1::Compare {
            self.with(Op::Greater, right.into())
        }
        /// Is less than `right`.
        pub fn lt(self, right: impl Into<V>) -> v1::Compare {
            self.with(Op::Less, right.into())
        }
    }

    /// Compares the number of changes since the key was created; 0 if it does not exist.
    pub fn version(range: impl Into<KeyRange>) -> Left<u64> {
        Left::new(range, Target::Version)
    }
    /// Compares the revision of the key's creation; 0 if it does not exist.
    pub fn create_revision(range: impl Into<KeyRange>) -> Left<u64> {
        Left::new(range, Target::CreateRevision)
    }
    /// Compares the revision of the key's last change; 0 if it does not exist.
    pub fn mod_revision(range: impl Into<KeyRange>) -> Left<u64> {
        Left::new(range, Target::ModRevision)
    }
    /// Compares the key's value. A key that does not exist meets no condition on its value.
    pub fn value(range: impl Into<KeyRange>) -> Left<Bytes> {
        Left::new(range, Target::Value)
    }
    /// Compares the session that owns the key; 0 for none.
    pub fn owner(range: impl Into<KeyRange>) -> Left<u64> {
        Left::new(range, Target::Owner)
    }
    /// Compares the number of keys in a range.
    pub fn count(range: impl Into<KeyRange>) -> Left<u64> {
        Left::new(range, Target::Count)
    }
}

/// Operations for the branches of a transaction.
pub mod op {
    use crate::types::{KeyRange, key};
    use bytes::Bytes;
    use oarlock_proto::v1::{self, op::Op, update::How};

    fn of(op: Op) -> v1::Op {
        v1::Op { op: Some(op) }
    }
    /// Sets a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::Op {
        of(Op::Put(v1::PutRequest { key: key.into(), value: value.into(), ..Default::default() }))
    }
    /// Sets a key that is removed when the session ends.
    pub fn put_owned(key: impl Into<Bytes>, value: impl Into<Bytes>, session: u64) -> v1::Op {
        let request =
            v1::PutRequest { key: key.into(), value: value.into(), owner: session, ..Default::default() };
        of(Op::Put(request))
    }
    /// Changes the value of an existing key, which keeps its session. That session may belong to another user.
    pub fn put_keeping_owner(key: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::Op {
        let request =
            v1::PutRequest { key: key.into(), value: value.into(), keep_owner: true, ..Default::default() };
        of(Op::Put(request))
    }
    /// Reads one key.
    pub fn get(single: impl Into<Bytes>) -> v1::Op {
        range(key(single))
    }
    /// Reads a range.
    pub fn range(range: impl Into<KeyRange>) -> v1::Op {
        of(Op::Range(v1::RangeRequest { range: Some(range.into().0), ..Default::default() }))
    }
    /// Removes keys.
    pub fn delete(range: impl Into<KeyRange>) -> v1::Op {
        of(Op::Delete(v1::DeleteRequest { range: Some(range.into().0), ..Default::default() }))
    }
    /// Adds to a number in decimal text.
    pub fn add(key: impl Into<Bytes>, delta: i64) -> v1::Op {
        of(Op::Update(v1::Update { key: key.into(), how: Some(How::Add(delta)) }))
    }
    /// Appends bytes to a value.
    pub fn append(key: impl Into<Bytes>, tail: impl Into<Bytes>) -> v1::Op {
        of(Op::Update(v1::Update { key: key.into(), how: Some(How::Append(tail.into())) }))
    }
    /// Raises a number in decimal text to `least`, if it is lower.
    pub fn max(key: impl Into<Bytes>, least: i64) -> v1::Op {
        of(Op::Update(v1::Update { key: key.into(), how: Some(How::Max(least)) }))
    }
    /// Sets a new key: the prefix, followed by its next number.
    pub fn put_sequential(prefix: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::Op {
        let sequential = v1::PutSequential { prefix: prefix.into(), value: value.into(), owner: 0 };
        of(Op::PutSequential(sequential))
    }
    /// Executes a nested transaction.
    pub fn txn(txn: v1::Txn) -> v1::Op {
        of(Op::Txn(txn))
    }
}
