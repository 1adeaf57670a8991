//! Changes that make a recorded history show a broken promise. Each one alters records that a real run has written, so
//! a check that expects other names or fields than the workload records does not find it.

use oarlock_faults::check::availability::Availability;
use oarlock_faults::history::{FailureKind, History, Note, Operation, OperationOutcome};
use oarlock_jepsen::check::damaged_members::{self, ReactionToDamage};
use serde_json::{Value, json};

/// A change of a history, and the checks that must find it.
pub(crate) struct HistoryDamage {
    /// The bug that the changed history shows.
    pub(crate) what: &'static str,
    pub(crate) found_by: &'static [&'static str],
    /// Changes the history. Returns `None` if it has no fitting record.
    pub(crate) apply: fn(&mut History) -> Option<()>,
}

/// Returns the successful operations with this name.
fn successes<'h>(history: &'h History, name: &'h str) -> impl DoubleEndedIterator<Item = &'h Operation> {
    history.operations.iter().filter(move |operation| operation.f == name && operation.is_ok())
}

/// Returns the successful operations with this name that began after `earlier` had ended, on the same key.
fn after<'h>(
    history: &'h History,
    earlier: &'h Operation,
    name: &'h str,
) -> impl Iterator<Item = &'h Operation> {
    successes(history, name).filter(|later| later.key == earlier.key && earlier.ended < Some(later.invoked))
}

/// Returns the result of the last successful operation with this name whose result fits.
fn last_output<'h>(history: &'h mut History, name: &str, fits: fn(&Value) -> bool) -> Option<&'h mut Value> {
    let index = successes(history, name).rfind(|operation| fits(&operation.output))?.index;
    Some(&mut history.operations[index].output)
}

fn note<'h>(history: &'h mut History, name: &str) -> Option<&'h mut Note> {
    history.notes.iter_mut().find(|note| note.name == name)
}

/// Replaces a value that the run has recorded. Returns `None` if there is none at this JSON pointer.
fn replace(record: &mut Value, pointer: &str, new: impl Into<Value>) -> Option<()> {
    *record.pointer_mut(pointer)? = new.into();
    Some(())
}

pub(crate) const STALE_READ: HistoryDamage = HistoryDamage {
    what: "a linearizable read repeats a response from before an acknowledged write",
    found_by: &["linearizable", "revision_order"],
    apply: |history| {
        let is_linearizable = |read: &&Operation| read.input["consistency"] == "linearizable";
        let mut with_value = successes(history, "read").filter(|read| !read.output["value"].is_null());
        let (index, stale) = with_value.find_map(|old| {
            let write = after(history, old, "write").next()?;
            Some((after(history, write, "read").find(is_linearizable)?.index, old.output.clone()))
        })?;
        drop(with_value);
        replace(&mut history.operations[index].output, "", stale)
    },
};

pub(crate) const UNTYPED_ERROR: HistoryDamage = HistoryDamage {
    what: "an error does not say whether the operation happened",
    found_by: &["errors"],
    apply: |history| {
        let mut failures = history.operations.iter_mut().filter_map(|operation| operation.failure.as_mut());
        failures.find(|failure| failure.kind != FailureKind::Rejected)?.kind = FailureKind::Untyped;
        Some(())
    },
};

pub(crate) const DIVERGED_MEMBER: HistoryDamage = HistoryDamage {
    what: "one member ends with another state",
    found_by: &["agreement"],
    apply: |history| replace(last_output(history, "digest", Value::is_object)?, "/digest", "another"),
};

pub(crate) const LATE_RECOVERY: HistoryDamage = HistoryDamage {
    what: "the cluster stands still after the last fault",
    found_by: &["availability"],
    apply: |history| {
        // A stall of the machine's own disk would excuse the delay.
        history.faults.retain(|window| history.header.nemesis.contains(&window.fault));
        let healed = history.faults.last()?.ended?;
        let delay = Availability::default().bound;
        for operation in &mut history.operations {
            let times = operation.ended.iter_mut().chain([&mut operation.invoked]);
            times.filter(|time| **time > healed).for_each(|time| *time += delay);
        }
        history.end += delay;
        Some(())
    },
};

pub(crate) const PARTITION_DROPS_NOTHING: HistoryDamage = HistoryDamage {
    what: "no partition drops a packet",
    found_by: &["activity"],
    apply: |history| {
        // Everything else that a partition reports stays, and must not count as an effect.
        let partitions = history.faults.iter_mut().filter(|window| window.fault == "partition-leader");
        partitions.filter_map(|window| window.effect.as_object_mut()?.remove("cut")).last().map(drop)
    },
};

pub(crate) const LOST_ADDITIONS: HistoryDamage = HistoryDamage {
    what: "a counter is back at zero",
    found_by: &["additions", "counter"],
    apply: |history| {
        let index = successes(history, "add").find_map(|add| after(history, add, "read").next())?.index;
        replace(&mut history.operations[index].output, "", 0)
    },
};

pub(crate) const SWAPPED_APPENDS: HistoryDamage = HistoryDamage {
    what: "one read shows two appends in another order than the others",
    found_by: &["append"],
    apply: |history| {
        let steps = last_output(history, "txn", |steps| steps.pointer("/0/2/1").is_some())?;
        steps[0][2].as_array_mut()?.swap(0, 1);
        Some(())
    },
};

pub(crate) const MISSED_EVENT: HistoryDamage = HistoryDamage {
    what: "a watch skips the events of an acknowledged write",
    found_by: &["watch"],
    apply: |history| {
        let is_acknowledged = |revision: &Value| {
            revision.is_u64() && history.operations.iter().any(|write| write.output["revision"] == *revision)
        };
        let (index, batch) = successes(history, "watch").find_map(|watch| {
            let batches = watch.output["batches"].as_array()?;
            let is_known = |at: &usize| is_acknowledged(&batches[*at]["events"][0]["revision"]);
            Some((watch.index, (1..batches.len().saturating_sub(1)).find(is_known)?))
        })?;
        replace(&mut history.operations[index].output, &format!("/batches/{batch}/events"), json!([]))
    },
};

pub(crate) const VANISHED_KEY: HistoryDamage = HistoryDamage {
    what: "the key of a living session is missing for one read",
    found_by: &["session"],
    apply: |history| {
        let is_there_later =
            |look: &&Operation| after(history, look, "look").any(|later| !later.output["owner"].is_null());
        let look = successes(history, "create")
            .find_map(|create| after(history, create, "look").find(is_there_later))?;
        let index = look.index;
        replace(&mut history.operations[index].output, "/owner", Value::Null)
    },
};

pub(crate) const LOST_ELEMENT: HistoryDamage = HistoryDamage {
    what: "the last read lacks the oldest element",
    found_by: &["set"],
    apply: |history| {
        last_output(history, "read", |elements| elements.get(0).is_some())?.as_array_mut()?.remove(0);
        Some(())
    },
};

pub(crate) const REPEATED_TOKEN: HistoryDamage = HistoryDamage {
    what: "a lock is granted with the token of an earlier holder",
    found_by: &["lock"],
    apply: |history| {
        let (index, token) = successes(history, "acquire").find_map(|first| {
            Some((after(history, first, "acquire").next()?.index, first.output["token"].clone()))
        })?;
        replace(&mut history.operations[index].output, "/token", token)
    },
};

pub(crate) const TWO_OWNERS: HistoryDamage = HistoryDamage {
    what: "an owner relies on its shard until after the next owner has got it",
    found_by: &["owners"],
    apply: |history| {
        let (index, until) = successes(history, "grant").find_map(|first| {
            let next =
                after(history, first, "grant").find(|next| next.input["member"] != first.input["member"])?;
            Some((first.index, next.invoked + 1))
        })?;
        history.operations[index].ended = Some(until);
        replace(&mut history.operations[index].output, "/valid_until", until)
    },
};

pub(crate) const HALF_A_TRANSFER: HistoryDamage = HistoryDamage {
    what: "a transfer is in only one of two databases",
    found_by: &["ledgers"],
    apply: |history| {
        last_output(history, "ledgers", Value::is_object)?["shop"].as_array_mut()?.pop().map(drop)
    },
};

pub(crate) const REPEATED_ID: HistoryDamage = HistoryDamage {
    what: "the first identifier is issued again",
    found_by: &["ids"],
    apply: |history| {
        let first = successes(history, "generate").next()?.output.clone();
        replace(last_output(history, "generate", Value::is_object)?, "", first)
    },
};

pub(crate) const OLD_LEVEL: HistoryDamage = HistoryDamage {
    what: "the release level does not rise after an upgrade",
    found_by: &["upgrade"],
    apply: |history| {
        let upgraded = &mut note(history, "upgraded")?.what;
        let level = upgraded["level"].as_u64()?;
        replace(upgraded, "/level", level - 1)
    },
};

pub(crate) const MISSING_ACCOUNT: HistoryDamage = HistoryDamage {
    what: "a read lacks an account with its money",
    found_by: &["bank"],
    apply: |history| {
        last_output(history, "read", Value::is_object)?["balances"].as_object_mut()?.remove("0").map(drop)
    },
};

pub(crate) const CLEAR_TEXT: HistoryDamage = HistoryDamage {
    what: "one member keeps its URL without TLS",
    found_by: &["secure"],
    apply: |history| {
        let secured = &mut note(history, "secured")?.what;
        let url = secured["urls"][0].as_str()?.replace("https", "http");
        replace(secured, "/urls/0", url)
    },
};

pub(crate) const REPEATED_ADDITION: HistoryDamage = HistoryDamage {
    what: "the first addition of a session runs twice",
    found_by: &["once"],
    apply: |history| {
        let index = successes(history, "add")
            .find(|add| add.input["sequence"] == 1 && add.output["value"] == 1)?
            .index;
        replace(&mut history.operations[index].output, "/value", 2)
    },
};

pub(crate) const EMPTIED_MEMBER_SERVES: HistoryDamage = HistoryDamage {
    what: "a member serves although it has lost its disk",
    found_by: &["damaged_members"],
    apply: |history| {
        replace(&mut note(history, damaged_members::NOTE)?.what, "/reaction", json!(ReactionToDamage::Agreed))
    },
};

pub(crate) const REPEATED_ITEM: HistoryDamage = HistoryDamage {
    what: "the first item of a queue is completed a second time",
    found_by: &["queue"],
    apply: |history| {
        let first = successes(history, "dequeue").find(|dequeue| dequeue.output.is_u64())?.output.clone();
        replace(last_output(history, "dequeue", Value::is_u64)?, "", first)
    },
};

pub(crate) const OLD_TOKEN_ACCEPTED: HistoryDamage = HistoryDamage {
    what: "a restored cluster accepts a token from before the restore",
    found_by: &["restore"],
    apply: |history| {
        let write = history.operations.iter_mut().rfind(|operation| operation.f == "guarded")?;
        write.outcome = OperationOutcome::Ok;
        write.failure.take().map(drop)
    },
};
