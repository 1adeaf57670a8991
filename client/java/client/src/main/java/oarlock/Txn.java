package oarlock;

import java.util.List;
import java.util.stream.Stream;
import oarlock.internal.Json;

/** Operations that happen in one revision, or not at all: {@code Txn.when(absent("/a")).then(put("/a", "1"))}. Immutable. */
public final class Txn {
    private final List<Compare> conditions;
    private final List<Op> success;
    private final List<Op> failure;

    private Txn(List<Compare> conditions, List<Op> success, List<Op> failure) {
        this.conditions = conditions;
        this.success = success;
        this.failure = failure;
    }

    /** Begins a transaction with any number of conditions. */
    public static Txn when(Compare... conditions) {
        return new Txn(List.of(conditions), List.of(), List.of());
    }

    /** Returns a copy with further operations, which run if all conditions hold. */
    public Txn then(Op... operations) {
        return new Txn(conditions, Stream.concat(success.stream(), Stream.of(operations)).toList(), failure);
    }

    /** Returns a copy with further operations, which run if a condition does not hold. */
    public Txn otherwise(Op... operations) {
        return new Txn(conditions, success, Stream.concat(failure.stream(), Stream.of(operations)).toList());
    }

    Json encoded() {
        List<Json> compare = conditions.stream().map(Compare::encoded).toList();
        return Json.object("compare", compare, "then", Op.encode(success), "otherwise", Op.encode(failure));
    }
}
