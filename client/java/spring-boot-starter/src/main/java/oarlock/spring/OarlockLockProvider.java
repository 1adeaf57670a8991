package oarlock.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.Utils;
import oarlock.Compare;
import oarlock.Lease;
import oarlock.Oarlock;
import oarlock.OarlockException;
import oarlock.Op;
import oarlock.RejectedException;
import oarlock.Txn;
import oarlock.TxnResult;

/**
 * ShedLock's locks, each as a key with a lease, so that {@code lockAtLeastFor} and {@code lockAtMostFor} outlive the process.
 *
 * <p>The cluster measures both times, so the replicas' clocks need not agree. They last at least 0.5 s, and a change of the
 * cluster's leader restarts them. These locks do not exclude those of {@link Oarlock#lock}.
 */
public final class OarlockLockProvider implements ExtensibleLockProvider {
    private static final Duration SHORTEST_LEASE = Duration.ofMillis(500);

    private final Oarlock client;
    private final String prefix;

    /** Creates a provider whose keys are this prefix and a lock's name. */
    public OarlockLockProvider(Oarlock client, String prefix) {
        this.client = client;
        this.prefix = prefix;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        String key = prefix + configuration.getName();
        // The replicas that skip the job write nothing.
        if (client.get(key).isPresent()) return Optional.empty();
        return write(configuration, Compare.absent(key), configuration.getLockAtMostUntil());
    }

    /** Gives the lock's key a new lease, if a condition holds. */
    private Optional<SimpleLock> write(LockConfiguration configuration, Compare condition, Instant until) {
        Duration left = Duration.between(ClockProvider.now(), until);
        Lease lease = client.lease(left.compareTo(SHORTEST_LEASE) < 0 ? SHORTEST_LEASE : left);
        String value = "locked by " + Utils.getHostname() + " until " + until;
        try {
            TxnResult result = client.txn(Txn.when(condition).then(Op.put(prefix + configuration.getName(), value, lease)));
            if (result.succeeded()) return Optional.of(new LeasedLock(configuration, lease, result.revision()));
        } catch (RejectedException error) {
            // A short lease can expire before this write. An unlock must then go on, or lockAtMostFor would count.
            if (!error.code().equals("SESSION_NOT_FOUND")) throw error;
        }
        discard(lease);
        return Optional.empty();
    }

    private static void discard(Lease withoutKeys) {
        try {
            withoutKeys.revoke();
        } catch (OarlockException error) {
            // It blocks nobody, and expires by itself.
        }
    }

    private final class LeasedLock extends AbstractSimpleLock {
        private final Lease lease;
        private final long revision;

        LeasedLock(LockConfiguration configuration, Lease lease, long revision) {
            super(configuration);
            this.lease = lease;
            this.revision = revision;
        }

        @Override
        protected void doUnlock() {
            // An interrupt that has ended the job must not keep its lock taken.
            boolean wasInterrupted = Thread.interrupted();
            try {
                Instant earliest = lockConfiguration.getLockAtLeastUntil();
                if (earliest.isAfter(ClockProvider.now())) replaceLease(lockConfiguration, earliest);
                else lease.revoke();
            } finally {
                if (wasInterrupted) Thread.currentThread().interrupt();
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            if (!lockConfiguration.getLockAtMostUntil().isAfter(ClockProvider.now())) return Optional.empty();
            return replaceLease(extended, extended.getLockAtMostUntil());
        }

        /** Changes nothing if the lock has expired, because it may be another replica's now. */
        private Optional<SimpleLock> replaceLease(LockConfiguration configuration, Instant until) {
            Compare isOwn = Compare.modRevision(prefix + configuration.getName(), Compare.Is.EQUAL, revision);
            Optional<SimpleLock> renewed = write(configuration, isOwn, until);
            discard(lease);
            return renewed;
        }
    }
}
