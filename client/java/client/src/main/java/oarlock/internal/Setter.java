package oarlock.internal;

import java.util.function.Consumer;
import oarlock.Option;

/** The implementation of every {@link Option}. */
public record Setter(Consumer<CallOptions> change)
    implements Option.Timeout, Option.Watch, Option.MaxWait, Option.Priority, Option.Attempts, Option.Join {}
