package oarlock;

/** A time to live for keys, which no keep-alive extends. It outlives the client. A change of the cluster's leader restarts it. */
public interface Lease {
    /** Returns the id, which has no sign. */
    long id();

    /** Ends the lease, and deletes the keys that it still has. Does nothing if it has ended. */
    void revoke();
}
