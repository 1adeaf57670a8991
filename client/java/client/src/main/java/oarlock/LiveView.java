package oarlock;

import java.time.Duration;

/** A copy of the cluster's state that answers without a request, also during an outage. Reads throw once it has stopped. */
public interface LiveView extends AutoCloseable {
    /** Returns the time since the cluster last confirmed the content. */
    Duration age();

    /** Calls a listener now, and after changes of the content. It runs in one thread, so quick changes may share a call. */
    void onChange(Runnable listener);

    /** Stops following the cluster. */
    @Override
    void close();
}
