package oarlock.internal.transport;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import oarlock.OarlockException;
import oarlock.internal.Event;
import oarlock.internal.Monitor;
import oarlock.internal.settings.Endpoint;

/** Questions to several members at once. */
final class Survey {
    final List<Candidate> answers = new ArrayList<>();
    final Map<Endpoint, OarlockException> failures = new HashMap<>();
    private final Monitor monitor;
    private final Event changed = new Event();
    private int pending;
    private boolean isOver;

    Survey(Monitor monitor, Dialer dialer, Collection<Endpoint> endpoints, long timeoutMs) {
        this.monitor = monitor;
        pending = endpoints.size();
        for (Endpoint endpoint : endpoints) monitor.spawn(() -> ask(dialer, endpoint, timeoutMs));
    }

    /** Waits until all members have answered or failed, the answers are enough, or the time is over. */
    void await(Predicate<List<Candidate>> isEnough, long timeoutMs) {
        monitor.await(() -> pending == 0 || isEnough.test(answers), timeoutMs, changed);
    }

    /** Closes all connections but the chosen one, also those that answer later. */
    void end(Candidate chosen) {
        isOver = true;
        for (Candidate answer : answers) {
            if (answer != chosen) answer.connection().destroy();
        }
    }

    private void ask(Dialer dialer, Endpoint endpoint, long timeoutMs) {
        try {
            Candidate answer = dialer.dial(endpoint, timeoutMs);
            if (isOver) answer.connection().destroy();
            else answers.add(answer);
        } catch (OarlockException error) {
            failures.put(endpoint, error);
        } finally {
            pending--;
            changed.fire();
        }
    }
}
