package driver;

import java.time.Duration;
import java.util.Optional;
import oarlock.Hold;
import oarlock.NotHeldException;
import oarlock.Oarlock;
import oarlock.Option;
import oarlock.internal.Json;

/** The notices about holds, and the function that the README describes under "The work". */
final class Holds {
    private static final Duration CHECK_INTERVAL = Duration.ofMillis(50);

    private Holds() {}

    /** Reports on a lock until it is released. */
    static void monitor(Json request, Hold hold) {
        String name = request.text("as");
        hold.stopped().thenRun(() -> {
            if (hold.lossCause().isEmpty()) Protocol.print(notice("stop", name));
        });
        hold.lost().thenRun(() -> {
            if (!isReleased(hold)) Protocol.print(notice("lost", name).with("cause", hold.lossCause().orElseThrow()));
        });
        while (!request.flag("unchecked") && !isReleased(hold)) {
            pause();
            reportValid(name, hold);
        }
    }

    static void work(Oarlock client, Json request, String name, Hold hold, Integer attempt) {
        Protocol.print(notice("started", name).with("token", hold.guard().token(), "attempt", attempt));
        String error = null;
        try {
            doRounds(client, request, name, hold);
            if (request.has("lock")) client.lock(request.text("lock")).release();
            if (request.flag("fail")) throw new Protocol.FailedException();
        } catch (RuntimeException failure) {
            error = Protocol.describe(failure).text("error");
            throw failure;
        } finally {
            Protocol.print(
                notice("stopped", name).with("cause", new Json(hold.lossCause().orElse(null)), "error", new Json(error)));
        }
        hold.check();
    }

    static Json notice(String kind, String name) {
        return Json.object("notice", kind, "hold", name);
    }

    private static void doRounds(Oarlock client, Json request, String name, Hold hold) {
        Optional<Long> end = Protocol.duration(request, "seconds").map(time -> System.nanoTime() + time.toNanos());
        boolean hasStopped = false;
        while (hold.lossCause().isEmpty()) {
            if (!hasStopped && hold.shouldStop()) {
                hasStopped = true;
                Protocol.print(notice("stop", name));
                long lingerNs = Protocol.duration(request, "linger").orElse(Duration.ZERO).toNanos();
                if (end.isEmpty()) end = Optional.of(System.nanoTime() + lingerNs);
                continue;
            }

            reportValid(name, hold);
            if (request.has("key")) client.add(request.text("key"), 1, Option.guardedBy(hold));
            if (end.isPresent() && System.nanoTime() >= end.get()) return;
            if (hasStopped) pause();
            else hold.awaitStop(CHECK_INTERVAL);
        }
        Protocol.print(notice("lost", name).with("cause", hold.lossCause().orElseThrow()));
    }

    private static void reportValid(String name, Hold hold) {
        long at = Protocol.bootTimeNs();
        try {
            hold.check();
            Protocol.print(notice("valid", name).with("at", at));
        } catch (NotHeldException lost) {
            // The library's future reports the loss.
        }
    }

    private static boolean isReleased(Hold hold) {
        return hold.lossCause().equals(Optional.of("released"));
    }

    private static void pause() {
        try {
            Thread.sleep(CHECK_INTERVAL.toMillis());
        } catch (InterruptedException late) {
            // A cancellation has come after the answer.
        }
    }
}
