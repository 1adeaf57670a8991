package oarlock;

import java.util.List;
import java.util.NoSuchElementException;
import java.util.Optional;
import oarlock.internal.Json;
import oarlock.internal.Keys;

/** The result of a transaction. Its methods take the index of an operation in the branch that has run. */
public final class TxnResult {
    private final Json response;

    TxnResult(Json response) {
        this.response = response;
    }

    /** Returns true if {@code then} has run, and not {@code otherwise}. */
    public boolean succeeded() {
        return response.get("result").flag("succeeded");
    }

    /** Returns the revision after the transaction. */
    public long revision() {
        return response.revision();
    }

    /** Returns false if the branch was empty, or if the response was lost and had more than the 1 KiB that the cluster keeps. */
    public boolean hasResults() {
        return !response.get("result").list("results").isEmpty();
    }

    /** Returns the key that {@link Op#get} has read. */
    public Optional<KeyValue> entry(int index) {
        return result(index, "range").get("range").list("records").stream().findFirst().map(Keys::parse);
    }

    /** Returns the number of keys that a deletion has removed. */
    public long deleted(int index) {
        return result(index, "delete").get("delete").number("deleted");
    }

    /** Returns the sum of {@link Op#add}. */
    public long sum(int index) {
        return Long.parseLong(result(index, "updated_value").bytes("updated_value").toString());
    }

    private Json result(int index, String kind) {
        List<Json> results = response.get("result").list("results");
        if (index < results.size() && results.get(index).has(kind)) return results.get(index);
        throw new NoSuchElementException("the transaction of revision " + revision() + " has no such result at index " + index);
    }
}
