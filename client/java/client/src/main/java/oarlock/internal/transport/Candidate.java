package oarlock.internal.transport;

import oarlock.internal.settings.Endpoint;

/**
 * A connection whose member has answered {@code Identify}.
 *
 * @param isGiven true if the endpoint is from the client's settings, and not discovered
 */
record Candidate(Connection connection, Identity identity, boolean isGiven) {
    Endpoint endpoint() {
        return connection.endpoint;
    }

    String describe() {
        return endpoint() + " has " + identity;
    }
}
