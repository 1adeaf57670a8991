package oarlock.internal.transport;

import oarlock.internal.settings.Endpoint;

/** A connection to a member of the client's cluster. */
public final class Link {
    public final Connection connection;
    public final Endpoint endpoint;
    public final Generation generation;
    final Identity identity;

    Link(Candidate candidate, Generation generation) {
        this.connection = candidate.connection();
        this.endpoint = candidate.endpoint();
        this.identity = candidate.identity();
        this.generation = generation;
    }
}
