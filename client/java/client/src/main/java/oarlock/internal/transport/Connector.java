package oarlock.internal.transport;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.LONG_AGO;
import static oarlock.internal.Clock.now;

import java.util.Collection;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import oarlock.ClusterChange;
import oarlock.InvalidException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.internal.Errors;
import oarlock.internal.Event;
import oarlock.internal.Json;
import oarlock.internal.Monitor;
import oarlock.internal.Outcome;
import oarlock.internal.Signal;
import oarlock.internal.settings.Endpoint;
import oarlock.internal.settings.Settings;

/** Chooses the member that a client uses, moves on after a failure, and follows the changes of the cluster. */
public final class Connector {
    public static final long FIRST_ATTEMPT_MS = 1000;
    private static final long LONGEST_DIAL_MS = 8000;
    /** Time for which the first survey waits for a majority, after the first answer. */
    private static final long MAJORITY_WAIT_MS = 250;
    private static final long SURVEY_INTERVAL_MS = 1000;
    private static final long BACKGROUND_INTERVAL_MS = 5000;

    public final Event generationChanged = new Event();
    final Members members;

    private final Settings settings;
    private final Monitor monitor;
    private final Signal closed;
    private final ClusterBinding binding;
    private final Dialer dialer;
    private Generation generation = new Generation(0);
    /** Null while calls succeed. */
    private Outage outage;
    private Link inUse;
    private Outcome<Link> linking;
    private long pausedAt = LONG_AGO;
    private long dialTimeoutMs = FIRST_ATTEMPT_MS;
    private long nextSurveyAt;
    private boolean isWatching;

    Connector(Settings settings, Monitor monitor, Signal closed) {
        this.settings = settings;
        this.monitor = monitor;
        this.closed = closed;
        members = new Members(settings.endpoints());
        binding = new ClusterBinding(settings.endpoints().size(), settings.cluster().lineage());
        dialer = new Dialer(settings, monitor, closed);
    }

    public Generation generation() {
        return generation;
    }

    /** Returns the time at which a call was last refused because of the pause after a failover or a recovery. */
    public long pausedAt() {
        return pausedAt;
    }

    /** Returns the link in use if it can take a request, and otherwise null. */
    public Link current() {
        return inUse != null && isUsable(inUse) ? inUse : null;
    }

    /** Returns the link in use, or makes one attempt to get one. Callers share that attempt. */
    public Link link(long timeoutMs, Signal signal) {
        if (current() != null) return inUse;
        if (linking == null || linking.isKnown()) linking = monitor.submit(this::connect);
        Outcome<Link> shared = linking;
        if (!monitor.await(shared, timeoutMs, signal, closed)) throw timeoutError();
        return shared.get();
    }

    public boolean isUsable(Link link) {
        return link.connection.isOpen() && link.generation == generation
            && link.identity.clusterId() == binding.own().clusterId();
    }

    /** Opens a second link to the current endpoint. The caller must close it. */
    public Link openLink(long timeoutMs) {
        return openLink(members.current, timeoutMs);
    }

    Link openLink(Endpoint endpoint, long timeoutMs) {
        Candidate candidate = dialer.dial(endpoint, timeoutMs);
        if (!admits(candidate)) throw refuse(candidate);
        return new Link(candidate, generation);
    }

    /** Makes a link the one in use. That ends the streams at the former one. */
    Link moveTo(Link link) {
        Link former = inUse;
        inUse = link;
        members.current = link.endpoint;
        if (former != null) former.connection.retire();
        return link;
    }

    void noteSuccess(Link link, Json response) {
        outage = null;
        members.noteSuccess(link.endpoint);
        if (!response.get("header").flag("several_sites")) return;
        members.hasSeveralSites = true;
        watchOtherEndpoints();
    }

    /** Leaves a member after a temporary error. Many calls may fail at once, but they move the client only once. */
    public void noteFailure(Link link, OarlockException error) {
        if (Errors.isPaused(error)) {
            // Every member would refuse, so the client stays.
            pausedAt = now();
        } else if (link == inUse) {
            inUse = null;
            dialer.noteFailure(link.connection);
            link.connection.retire();
            moveOn(link.endpoint, error);
        }
    }

    /** Returns the error of a call that has got no answer in time. */
    public NotProposedException timeoutError() {
        if (outage != null) return outage.toError();
        return new NotProposedException("the cluster at " + members.current + " did not answer in time", "TIMED_OUT");
    }

    /** Returns the error of a call whose attempts have all failed. The failures of all members may explain more than the last. */
    OarlockException explain(OarlockException last) {
        if (outage == null) return last;
        NotProposedException all = outage.toError();
        return all.code().equals(Errors.WRONG_CLUSTER) || !Errors.isFromMember(last) ? all : last;
    }

    /** Returns true if all endpoints have been failing for a while. */
    public boolean isUnreachable() {
        return outage != null && outage.isUnreachable(members.known);
    }

    private void moveOn(Endpoint endpoint, OarlockException error) {
        if (outage == null) outage = new Outage();
        outage.note(endpoint, error);
        boolean wasReached = Errors.isFromMember(error);
        // The member works, but has another identity now. The next connection asks for it.
        if (wasReached && error.code().equals(Errors.WRONG_CLUSTER)) return;

        binding.noteFailure(now());
        if (endpoint.equals(members.current)) members.moveOn(wasReached);
        watchOtherEndpoints();
        if (isUnreachable()) settings.log().warn("cannot reach the cluster: " + timeoutError().getMessage());
    }

    private Link connect() {
        if (outage != null) monitor.sleep(outage.pauseMs(), closed);
        if (current() != null) return inUse;

        Endpoint endpoint = members.current;
        long startedAt = now();
        try {
            Link link = checkReleaseLevel(binding.own() == null ? bind() : dialOwnCluster(endpoint));
            dialTimeoutMs = Math.max(FIRST_ATTEMPT_MS, Math.min(2 * (now() - startedAt), LONGEST_DIAL_MS));
            return moveTo(link);
        } catch (OarlockException error) {
            closed.throwIfRaised();
            // A slow network needs more time, but a frozen member must not make the client wait longer for the others.
            boolean isSlowEverywhere = now() - startedAt >= dialTimeoutMs && isUnreachable();
            if (isSlowEverywhere) dialTimeoutMs = Math.min(2 * dialTimeoutMs, LONGEST_DIAL_MS);
            moveOn(endpoint, error);
            throw outage.lacksApi(members.known) ? new InvalidException(error.getMessage(), Responses.NO_API) : error;
        }
    }

    private Link checkReleaseLevel(Candidate candidate) {
        Link link = new Link(candidate, generation);
        if (!link.generation.hasReleaseLevel) {
            members.current = link.endpoint;
            link.generation.noteLogTime(dialer.checkReleaseLevel(link.connection, dialTimeoutMs));
            link.generation.hasReleaseLevel = true;
        }
        return link;
    }

    /** Chooses the client's first cluster: the one that most endpoints show. */
    private Candidate bind() {
        Endpoint preferred = members.current;
        Survey survey = new Survey(monitor, dialer, members.given, dialTimeoutMs);
        survey.await(answers -> !answers.isEmpty(), FOREVER);
        survey.await(binding::hasMajority, MAJORITY_WAIT_MS);

        List<Candidate> answers = survey.answers;
        Candidate chosen = binding.choose(answers, now()).map(ClusterBinding.Choice::candidate).orElse(null);
        // The order of the endpoints is the program's preference.
        for (Candidate answer : answers) {
            if (answer.endpoint().equals(preferred) && binding.check(answer.identity()) == ClusterBinding.Verdict.USE) {
                chosen = answer;
            }
        }
        survey.end(chosen);
        if (answers.isEmpty()) throw survey.failures.get(preferred);

        String listing = answers.stream().map(Candidate::describe).collect(Collectors.joining("; "));
        if (chosen == null) throw wrongCluster(whyUndecided(answers, listing));
        if (!answers.stream().map(Candidate::identity).allMatch(chosen.identity()::mayBeSameCluster)) {
            settings.log().warn(
                "the endpoints belong to different clusters, and the client uses that of " + chosen.endpoint() + ": " + listing);
        }
        return chosen;
    }

    private Candidate dialOwnCluster(Endpoint endpoint) {
        Candidate candidate = dialer.dial(endpoint, dialTimeoutMs);
        if (admits(candidate)) return candidate;
        if (!candidate.isGiven()) throw refuse(candidate);

        // Before the client follows a recovery or a replacement, it asks all known addresses for its own cluster.
        List<Endpoint> others = members.known.stream().filter(other -> !other.equals(endpoint)).toList();
        return survey(others, List.of(candidate)).orElseThrow(() -> refuse(candidate));
    }

    private boolean admits(Candidate candidate) {
        ClusterBinding.Verdict verdict = binding.check(candidate.identity());
        if (verdict == ClusterBinding.Verdict.FAILOVER) announce(ClusterChange.Kind.FAILOVER, candidate);
        return verdict != ClusterBinding.Verdict.SKIP;
    }

    /** Asks several members, and follows a change of the cluster. Only the chosen connection stays open. */
    private Optional<Candidate> survey(Collection<Endpoint> endpoints, List<Candidate> knownAnswers) {
        if (now() < nextSurveyAt) return Optional.empty();
        nextSurveyAt = now() + SURVEY_INTERVAL_MS;
        Survey survey = new Survey(monitor, dialer, endpoints, SURVEY_INTERVAL_MS);
        survey.answers.addAll(knownAnswers);
        survey.await(answers -> false, FOREVER);

        Optional<ClusterBinding.Choice> choice = binding.choose(survey.answers, now());
        Optional<Candidate> chosen = choice.map(ClusterBinding.Choice::candidate);
        survey.end(chosen.orElse(null));
        choice.map(ClusterBinding.Choice::change).ifPresent(change -> announce(change, chosen.get()));
        return chosen;
    }

    /** Looks for a change that no failing call would reveal, because the client is idle or its old site still serves. */
    private void watchOtherEndpoints() {
        BooleanSupplier isNeeded = () -> !closed.isRaised() && (binding.isInOutage() || members.mayMissFailover());
        if (isWatching || !isNeeded.getAsBoolean()) return;

        isWatching = true;
        monitor.spawn(() -> {
            monitor.sleep(BACKGROUND_INTERVAL_MS, closed);
            while (isNeeded.getAsBoolean()) {
                Set<Endpoint> endpoints = new LinkedHashSet<>(binding.isInOutage() ? members.known : members.given);
                endpoints.add(members.current);
                survey(endpoints, List.of()).ifPresent(chosen -> chosen.connection().destroy());
                monitor.sleep(BACKGROUND_INTERVAL_MS, closed);
            }
            isWatching = false;
        });
    }

    /** Leaves the former cluster. The next call connects to the member that has shown the change. */
    private void announce(ClusterChange.Kind kind, Candidate candidate) {
        if (inUse != null) inUse.connection.retire();
        inUse = null;
        outage = null;
        members.current = candidate.endpoint();
        if (kind != ClusterChange.Kind.FAILOVER) {
            generation = new Generation(generation.replacements + (kind == ClusterChange.Kind.REPLACEMENT ? 1 : 0));
            members.forgetDiscovered();
            generationChanged.fire();
        }

        String word = kind.name().toLowerCase(Locale.ROOT);
        settings.log().warn("the client follows a " + word + " of its cluster, so writes may be lost: " + candidate.describe());
        ClusterChange change = new ClusterChange(kind, candidate.endpoint().toString(), candidate.identity().lineage());
        Monitor.callBack(() -> settings.onClusterChange().accept(change));
    }

    private NotProposedException refuse(Candidate candidate) {
        dialer.noteFailure(candidate.connection());
        candidate.connection().destroy();
        String advice = "Correct the endpoints. To use that cluster, restart the program"
            + (settings.cluster().lineage() == null ? "" : " with its lineage");
        if (candidate.identity().mayBeSameCluster(binding.own())) {
            advice = "The member is behind, or a failover has left its site behind";
        } else if (!candidate.isGiven()) {
            advice = "Correct the members' --advertise-client-urls, or set discover to false";
        }
        return wrongCluster(candidate.describe() + ", but the client's cluster has " + binding.own() + ". " + advice);
    }

    private String whyUndecided(List<Candidate> answers, String listing) {
        String pinned = settings.cluster().lineage();
        if (pinned != null && answers.stream().noneMatch(answer -> answer.identity().lineage().equals(pinned))) {
            return "the lineage " + pinned + " is pinned, but " + listing + ". Correct the endpoints or the lineage";
        }
        return "the endpoints belong to different clusters: " + listing + ". Remove the wrong ones";
    }

    private NotProposedException wrongCluster(String message) {
        settings.log().warn(message);
        return new NotProposedException(message, Errors.WRONG_CLUSTER);
    }
}
