//! Rules of the relay. Each has a test that leaves the rule out and must then find an error.

/// Rule of the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayRule {
    /// Each read begins at the lowest number. Otherwise it would miss a row whose transaction has committed late, and
    /// show that row's successor.
    ReadFromLowest,
    /// A read shows rows with a key even if they were tried or hold their key. Otherwise a late write of an earlier
    /// relay could hide a row, and its successor would be sent.
    ReadTriedRows,
    /// A cursor passes over rows that wait, if the query cannot leave them out. Otherwise they would fill every page.
    PassWaitingRows,
    /// After a read that may have missed rows, a second query checks each key for lower ones.
    CheckKeys,
    /// A retry waits for lower rows of its key, such as one that an operator has revived.
    CheckRetries,
    /// Only a confirmation lets the next row of a key go.
    ConfirmFirst,
    /// The relay reads while messages are in flight. Otherwise one slow message would delay all keys.
    ReadWhileSending,
    /// Retries get at most half of the requests. Otherwise a few messages that always hang would take all of them.
    HalfForRetries,
    /// Retries do not wait for the end of a backlog, which may never come.
    RetryDuringBacklog,
    /// With [`WhenRefused::Hold`](super::WhenRefused::Hold), the table says that a row holds its key.
    StoreHold,
    /// A relay tries each row that holds its key once at its start, because a deployment may have removed the cause.
    TryHeldAtStart,
    /// A row that holds its key stays set aside during its attempt, and keeps its hold if the attempt fails.
    KeepHold,
    /// A relay forgets a row whose number belongs to another key, after the table was restored or truncated. Otherwise
    /// it would take the new row for one that it has, and send that row's successor.
    NoticeReusedNumbers,
    /// An answer changes a row only if the row still has the message's id. Otherwise, after a restore or a truncation,
    /// it would remove or set aside a new row with the same number.
    RecordById,
    /// A relay notices that an operator has revived or discarded a row that held its key.
    WatchHolds,
}

oarlock_steps::switchable!(RelayRule);
