package oarlock.internal.transport;

import static oarlock.internal.Clock.FOREVER;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import oarlock.ClusterChange;

/**
 * The cluster to which a client is bound, and the rules for changing it. They use no clock and no network.
 *
 * <p>{@code docs/internals/client-libraries.md} has the rules, and {@code tests/clients/binding_vectors.json} their cases.
 */
final class ClusterBinding {
    enum Verdict { USE, SKIP, FAILOVER }

    /** The member to use, and the change that this means, or null. */
    record Choice(Candidate candidate, ClusterChange.Kind change) {}

    /** Time for which the own cluster must fail before a client follows a recovery or a replacement. */
    private static final long OUTAGE_MS = 5000;

    private final int givenCount;
    private final String pinnedLineage;
    private Identity own;
    /** The first failure since a member of the own cluster has answered. */
    private long silentSince = FOREVER;
    /** The first failure since one has shown a leader. */
    private long leaderlessSince = FOREVER;

    ClusterBinding(int givenCount, String pinnedLineage) {
        this.givenCount = givenCount;
        this.pinnedLineage = pinnedLineage;
    }

    /** Returns null until the client is bound. */
    Identity own() {
        return own;
    }

    /** While true, the client must ask again soon, or a much later failure would count as part of the same outage. */
    boolean isInOutage() {
        return leaderlessSince < FOREVER;
    }

    void noteFailure(long time) {
        if (own == null) return;
        silentSince = Math.min(silentSince, time);
        leaderlessSince = Math.min(leaderlessSince, time);
    }

    /** Decides about one member. Recoveries and replacements need {@link #choose}. */
    Verdict check(Identity seen) {
        // A member without the lineage may only be behind, but a new cluster with equal settings looks the same.
        if (own == null || hasOtherLineage(seen)) return Verdict.SKIP;

        boolean isSameTimeline = seen.clusterId() == own.clusterId();
        if (!isSameTimeline && !(seen.origin() == own.origin() && seen.isLaterThan(own))) return Verdict.SKIP;
        // The member may be behind, so no number goes back.
        own = isSameTimeline && seen.revision() < own.revision() ? own.withLineage(seen.lineage()) : seen;

        silentSince = FOREVER;
        if (seen.hasLeader()) leaderlessSince = FOREVER;
        return isSameTimeline ? Verdict.USE : Verdict.FAILOVER;
    }

    /** Decides after a survey. */
    Optional<Choice> choose(List<Candidate> answers, long time) {
        if (own == null) {
            Optional<Candidate> first = mostFrequent(answers);
            own = first.map(Candidate::identity).orElse(null);
            return first.map(answer -> new Choice(answer, null));
        }

        // The survey counts as a failure, until an answer of the own cluster takes that back.
        noteFailure(time);
        List<Verdict> verdicts = new ArrayList<>();
        for (Candidate answer : answers) verdicts.add(check(answer.identity()));
        if (verdicts.contains(Verdict.FAILOVER)) {
            return Optional.of(new Choice(answers.get(verdicts.lastIndexOf(Verdict.FAILOVER)), ClusterChange.Kind.FAILOVER));
        }

        // Members of earlier timelines are of no use, but they show that the client's data has not been replaced.
        Predicate<Identity> hasOwnData = seen -> seen.lineage().equals(own.lineage()) && seen.origin() == own.origin();
        if (answers.stream().map(Candidate::identity).anyMatch(hasOwnData)) silentSince = FOREVER;

        for (Candidate answer : answers) {
            Identity seen = answer.identity();
            if (answer.isGiven() && seen.hasLeader() && (isRecovery(seen, time) || isReplacement(answer, answers, time))) {
                ClusterChange.Kind change = hasOtherLineage(seen) ? ClusterChange.Kind.REPLACEMENT : ClusterChange.Kind.RECOVERY;
                own = seen;
                silentSince = FOREVER;
                leaderlessSince = FOREVER;
                return Optional.of(new Choice(answer, change));
            }
        }
        int usable = verdicts.indexOf(Verdict.USE);
        return usable < 0 ? Optional.empty() : Optional.of(new Choice(answers.get(usable), null));
    }

    /** Returns true if more than half of the given endpoints have shown one cluster that the client may use. */
    boolean hasMajority(List<Candidate> answers) {
        return answers.stream().anyMatch(answer -> 2 * support(answer, answers) > givenCount);
    }

    /** Returns the most advanced member of the cluster that the given endpoints show most often; nothing for a tie. */
    private Optional<Candidate> mostFrequent(List<Candidate> answers) {
        long most = answers.stream().mapToLong(answer -> support(answer, answers)).reduce(1, Math::max);
        List<Candidate> winners = answers.stream().filter(answer -> support(answer, answers) == most).toList();
        if (winners.stream().anyMatch(winner -> support(winner, winners) < winners.size())) return Optional.empty();

        Comparator<Identity> progress = Comparator.comparingLong(Identity::timeline)
            .thenComparing(seen -> !seen.lineage().isEmpty())
            .thenComparing(Identity::hasLeader);
        return winners.stream().max(Comparator.comparing(Candidate::identity, progress));
    }

    /** Returns the number of given endpoints that agree with an answer, or 0 if the client may not move to it. */
    private long support(Candidate answer, List<Candidate> answers) {
        if (!counts(answer)) return 0;
        return answers.stream().filter(other -> counts(other) && answer.identity().mayBeSameCluster(other.identity())).count();
    }

    private boolean counts(Candidate answer) {
        return answer.isGiven() && (pinnedLineage == null || pinnedLineage.equals(answer.identity().lineage()));
    }

    private boolean hasOtherLineage(Identity seen) {
        return !own.lineage().isEmpty() && !own.lineage().equals(seen.lineage());
    }

    private boolean isRecovery(Identity seen, long time) {
        boolean isAhead = seen.origin() != own.origin() && seen.revision() > own.revision();
        return !hasOtherLineage(seen) && isAhead && time - leaderlessSince >= OUTAGE_MS;
    }

    private boolean isReplacement(Candidate answer, List<Candidate> answers, long time) {
        // A single member shows no lineage for a moment after its start, while it applies its log.
        boolean mayBeOwn = answer.identity().clusterId() == own.clusterId() && answer.identity().lineage().isEmpty();
        long support = support(answer, answers);
        // If a given endpoint is only silent, the member may be restarting there.
        boolean isOverwritten = own.members() == 1 && support == givenCount && !mayBeOwn;
        boolean isGone = time - silentSince >= (isOverwritten ? 0 : OUTAGE_MS);
        return pinnedLineage == null && isGone && 2 * support > givenCount;
    }
}
