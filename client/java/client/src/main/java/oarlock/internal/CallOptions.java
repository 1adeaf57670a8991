package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import oarlock.Bytes;
import oarlock.Guard;
import oarlock.Hold;
import oarlock.Option;
import oarlock.Work;
import oarlock.internal.transport.CallSettings;

/** The values of a call's {@link Option}s. Those that the program has not set are null, zero or false. */
public final class CallOptions {
    public long timeoutMs;
    public boolean isStale;
    public long limit;

    public Guard guard;
    public Hold hold;
    public boolean isCovered;
    public Bytes idempotencyKey;

    public Long after;
    public boolean isExact;
    public boolean wantsPrevious;

    public long waitMs = FOREVER;
    public long lockDelayMs;
    public String value;
    public Long priority;
    public boolean preempts;

    public long attempts;
    public long keepMs;
    public long expectEveryMs;
    public long delayMs;
    public long pauseMs;

    public String address;
    public String zone;
    public Work<String, ?> prepare;

    public static CallOptions of(Object[] given) {
        CallOptions options = new CallOptions();
        for (Object option : given) ((Setter) option).change().accept(options);
        return options;
    }

    CallSettings toSettings() {
        CallSettings settings = new CallSettings().timeoutMs(timeoutMs);
        return hold instanceof SessionHold own ? settings.check(own::checkGeneration) : settings;
    }
}
