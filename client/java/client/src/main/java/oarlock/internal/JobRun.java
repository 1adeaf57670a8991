package oarlock.internal;

import static oarlock.internal.Clock.now;

import oarlock.ExhaustedException;
import oarlock.FencedException;
import oarlock.NotHeldException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.Run;
import oarlock.Work;
import oarlock.internal.transport.CallSettings;

/** One call of {@code once}. {@code proto/oarlock/v1/job.proto} has the steps. */
public final class JobRun {
    private final ClientState client;
    private final String name;
    private final CallOptions options;
    private final Json fields;

    public JobRun(ClientState client, String job, String slot, CallOptions options) {
        // Without a slot, the job would run only once in its life.
        if (job.isEmpty() || slot.isEmpty() || slot.contains("/")) {
            throw Errors.invalidArgument("a run needs a name, and a slot without a slash, such as its date");
        }
        this.client = client;
        this.options = options;
        name = job + "/" + slot;
        fields = Json.object(
            "name", name, "attempts", options.attempts, "keep_ms", options.keepMs, "expect_every_ms", options.expectEveryMs);
    }

    /** Returns false if the run was done before. */
    public <E extends Exception> boolean run(Work<Run, E> work) throws E {
        if (isDone()) return false;
        LockRequest request = LockRequest.mutex("/oarlock/once/" + name, options);
        while (true) {
            try (HeldLock lock = new Acquisition(client, request, client.stopping).run()) {
                Json run = Json.object("run", fields.with("token", lock.guard().token()));
                Json begun = begin(lock, run);
                if (begun == null) continue;
                if (begun.text("decision").equals("DONE")) return false;
                if (!begun.text("decision").equals("RUN")) {
                    String advice = "To run it again, delete the key " + lock.name();
                    throw new ExhaustedException(name + " has not succeeded, and no attempt is left. " + advice, "EXHAUSTED");
                }

                lock.beginAttempt((int) begun.number("attempt"));
                attempt(lock, run, work);
                return true;
            }
        }
    }

    /** Lets replicas that come after the run's end do without the lock, so that they cannot block each other. */
    private boolean isDone() {
        try {
            CallSettings call = new CallSettings().until(client.stopping);
            return client.transport.repeatable("Jobs/Begin", Json.object("run", fields), call).text("decision").equals("DONE");
        } catch (NotProposedException error) {
            // The lock waits through an outage.
            if (Errors.isTemporary(error)) return false;
            throw error;
        }
    }

    /** Returns null if the lock was lost before the work could begin. */
    private Json begin(HeldLock lock, Json run) {
        try {
            Json begun = throughOutage(lock, "Jobs/Begin", run);
            if (begun.text("decision").equals("RUN")) lock.check();
            return begun;
        } catch (FencedException | NotHeldException lost) {
            return null;
        }
    }

    private <E extends Exception> void attempt(HeldLock lock, Json run, Work<Run, E> work) throws E {
        boolean hasReturned = false;
        client.work.begin();
        try {
            client.monitor.runProgram(work, lock);
            hasReturned = true;
        } finally {
            // An interrupt that was meant for the work must not keep its result from being recorded.
            boolean wasInterrupted = Thread.interrupted();
            try {
                if (hasReturned) recordSuccess(lock, run);
                else recordFailure(lock, run);
            } finally {
                client.work.end();
                if (wasInterrupted) Thread.currentThread().interrupt();
            }
        }
    }

    private void recordSuccess(HeldLock lock, Json run) {
        // After a close, the work may have returned only because it was told to.
        client.closed.throwIfRaised();
        throughOutage(lock, "Jobs/End", run.with("result", "DONE"));
    }

    private void recordFailure(HeldLock lock, Json run) {
        if (lock.lossCause().isPresent()) return;
        try {
            Json request = run.with("result", lock.shouldStop() ? "INTERRUPTED" : "FAILED");
            client.transport.repeatable("Jobs/End", request, new CallSettings().check(lock::checkGeneration));
        } catch (OarlockException error) {
            // Without this record, the run counts as crashed, and is repeated all the same.
        }
    }

    /** Records a step. No session expires without a majority, so that can succeed after a long outage. */
    private Json throughOutage(HeldLock lock, String method, Json request) {
        long deadline = now() + Math.max(options.waitMs, client.settings.sessionTimeoutMs());
        while (true) {
            try {
                return client.transport.repeatable(method, request, new CallSettings().check(lock::checkGeneration));
            } catch (NotProposedException error) {
                if (!Errors.isTemporary(error)) throw error;
                if (now() >= deadline) throw Errors.unknown("the run " + name + " may not be recorded: " + error.getMessage());
            }
            client.monitor.sleep(Pauses.beforeRetry(), client.transport.closed);
        }
    }
}
