package oarlock.spring;

import java.time.Duration;
import oarlock.Oarlock;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;

/**
 * Shuts the client down in two steps. First its registrations drain and its work is asked to stop. It closes only after the
 * web server and the scheduler have stopped, because their requests and jobs may need it, and before any bean is destroyed.
 */
final class OarlockLifecycle implements SmartLifecycle, ApplicationListener<ContextClosedEvent> {
    private final ApplicationContext context;
    private final Oarlock client;
    private final Duration timeout;
    private volatile boolean isClosing;

    OarlockLifecycle(ApplicationContext context, Oarlock client, Duration timeout) {
        this.context = context;
        this.client = client;
        this.timeout = timeout;
    }

    @Override
    public void onApplicationEvent(ContextClosedEvent event) {
        // The events of child contexts arrive here, too.
        if (event.getApplicationContext() != context) return;
        isClosing = true;
        client.beginShutdown(timeout);
    }

    @Override
    public void start() {
        // The client connects at its first call.
    }

    @Override
    public void stop() {
        // A context that is only paused may start again, and a closed client could not.
        if (isClosing) client.shutdown(timeout);
    }

    @Override
    public boolean isRunning() {
        return true;
    }

    @Override
    public int getPhase() {
        return 0;
    }
}
