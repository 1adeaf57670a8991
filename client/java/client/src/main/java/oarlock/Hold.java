package oarlock;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Something that only this process has: a lock, a lead, a shard, an item or a run. Once it is lost, it stays lost.
 *
 * <p>It has two signals. After <i>stop</i>, work should end, and may still write. After <i>lost</i>, it must end at once.
 */
public interface Hold {
    /** Returns the name of the lock, election or shard, or the key of an item's claim. */
    String name();

    /** Returns the fencing token with its scope, also after a loss. You can pass it to another process. */
    Guard guard();

    /** Throws a {@link NotHeldException} if it is lost, or may be lost. Reads the clock and sends nothing, so call it often. */
    void check();

    /** Calls {@link #check}, and returns the fencing token, with which other systems can refuse former holders. */
    long token();

    /** Returns the time for which it cannot expire, even if this process is cut off now; zero if it is lost. */
    Duration validFor();

    /** Returns the {@link NotHeldException#lossCause}, or nothing while it is held. */
    Optional<String> lossCause();

    /** Returns true if work should end: at shutdown, after a loss, or when a shard must move. */
    boolean shouldStop();

    /** Waits until work should end. */
    void awaitStop();

    /** Sleeps, but returns true as soon as work should end. */
    boolean awaitStop(Duration timeout);

    /** Returns a future that completes when work should end. */
    CompletableFuture<Void> stopped();

    /** Returns a future that completes when it is lost, may be lost, or is released. */
    CompletableFuture<Void> lost();
}
