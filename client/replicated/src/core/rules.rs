//! Rules of the protocol of replicated services. Each has a test that leaves the rule out and must then find an error.

/// Rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaRule {
    /// Every write of an owner is guarded by its epoch. Otherwise a suspended owner could add steps to a request that its
    /// successor runs, or give a call under way an unknown outcome.
    Epoch,
    /// A request is stored only if neither it nor its reply exists, and an acknowledged reply leaves a marker.
    /// Otherwise a late copy of the request would run again.
    Marker,
    /// A call, a reply or a commit is sent only after the log contains everything that it depends on. Otherwise other
    /// services could act on a state that never existed.
    Barrier,
    /// The attempt of a call is in the log before the call leaves. Otherwise a successor would repeat the call, or a
    /// changed handler would make it again under another number.
    AttemptFirst,
    /// The attempt of a transaction is in the log before the transaction begins, for the same reason.
    #[cfg(any(test, feature = "postgres", feature = "mysql", feature = "sqlite"))]
    TransactionFirst,
    /// An outcome is in the log before the handler gets it. Otherwise a replay could get another one.
    OutcomeFirst,
    /// A run ends its request only if it has reached every step in its copy of the journal. Otherwise a changed handler
    /// could answer "sold out" to a customer who has paid.
    NoLeftovers,
    /// A completion is refused if the log has a step after its last one, because it has arrived late, or because other
    /// voters have elected that step.
    NoLeftoversInLog,
    /// A call whose connections were all refused is marked as undone. Otherwise it would be unknown after a planned move.
    MarkUndone,
    /// Only the run that has created an attempt marks it as undone. Otherwise an earlier run could have sent the call.
    UndoneByCreator,
    /// An attempt is marked as undone only if each of its tries was refused. Otherwise an earlier try could have arrived.
    UndoneIfUnsent,
    /// Voters never mark an attempt as undone. Otherwise another voter could be sending the call.
    VotersNeverUndo,
    /// The mark is cleared in the log before each further try. Otherwise a call would leave that binds no replay.
    ClearUndone,
    /// An attempt is replaced only if it has not changed since it was read. Otherwise a late write could mark a call as
    /// undone that has left since.
    AttemptUnchanged,
    /// If requests are interleaved, even an undone attempt binds replays. Otherwise the changes of the state that came
    /// with it would stay, although another handler has ended the request.
    InterleavedAttemptBinds,
    /// A request that a release before 0.6 has run last continues only with its own version. Otherwise a step without a
    /// record could be made again under another number.
    OwnVersionOnly,
    /// A request that is set aside holds its key. Otherwise later requests would overtake it, and change its state.
    HoldKey,
    /// A replica that starts or gains a slot retries requests that are set aside. Otherwise a rollback would not help.
    RetryAtStart,
    /// A planned move waits for calls that cannot be repeated. Otherwise their outcomes would be unknown.
    MoveWaits,
    /// Status 502 or 504 to a call that cannot be repeated means that its outcome is unknown. Otherwise a customer who
    /// has paid could be told that the bank has refused.
    ProxyErrorIsUnknown,
    /// Status 502, 503 or 504 from a shim's address is a response only if it has the shim's header. Otherwise the error of
    /// a load balancer would be taken for the bank's refusal.
    ProxyIsNotShim,
    /// Durations are measured without the time of day. Otherwise a jump of the clock would make a temporary 409 final,
    /// or delete replies early.
    MonotonicTime,
    /// An attempt is recorded only if a majority has voted for it. Otherwise a faulty voter could block the request.
    ElectAttempt,
    /// An outcome is recorded only if a majority has voted for it. Otherwise a faulty voter could falsify the reply.
    ElectOutcome,
    /// Voters send the digest that is in the attempt. Otherwise the shim would refuse a version that fits the journal.
    RecordedDigest,
    /// Voters run only the version in the request's record. Otherwise an upgraded voter would be outvoted, and stop.
    OneVersion,
    /// A voter compares its result only with one for the same record of the request. Otherwise a slow voter would stop
    /// after the others have changed the version.
    SameRequest,
    /// Responses are acknowledged to shims only after the request is completed. Otherwise a successor's call would be
    /// treated as a new one.
    AcknowledgeLast,
    /// A completion is refused if its request no longer exists, or the state has changed. Otherwise two runs of the
    /// same request could both take effect.
    Basis,
    /// Requests of a key run in the order in which they were stored. Otherwise a successor could run a later request
    /// first, and the steps of the first one would not match its journal any more.
    Order,
    /// If requests of a key are interleaved, the log contains the values that each part of a handler has read.
    /// Otherwise a successor could read other values and make other calls.
    Reads,
    /// Replicas that vote compare their results on the same state. Otherwise a slow replica would be treated as a
    /// faulty one.
    SameState,
    /// Before the first call through a shim, the replica finds out whether there is one. Otherwise a successor could
    /// repeat a call that the service itself has executed.
    LookForShim,
    /// A temporary refusal of a copy of a call is not the response to the call. Otherwise an order could be told that
    /// its payment was refused while it is still being made.
    NotNow,
    /// An operator ends only requests that are open, and answers only calls that have no answer. Otherwise clients and
    /// handlers could get two different responses.
    OperatorLooks,
    /// A call that has an outcome is not listed as unknown again. Otherwise an operator could enter its outcome a second
    /// time, and the request's next call would get it.
    SettledIsNotListed,
    /// A call that is listed as unknown goes on only by an operator's command. Otherwise a late mark could let it leave
    /// after the operator has found that it was not executed, and the command would send it a second time.
    OnlyOperatorSettles,
}

oarlock_steps::switchable!(ReplicaRule);
