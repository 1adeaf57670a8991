package oarlock.internal.transport;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.LONG_AGO;
import static oarlock.internal.Clock.now;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import oarlock.InvalidException;
import oarlock.internal.Json;
import oarlock.internal.settings.Endpoint;

/** The endpoints that a client knows, and the order in which it tries them. */
final class Members {
    final List<Endpoint> given;
    List<Endpoint> known;
    /** The endpoint that is in use, or is tried next. */
    Endpoint current;
    boolean hasSeveralSites;

    private final Map<Endpoint, String> sites = new LinkedHashMap<>();
    private Set<String> ownSites = Set.of();
    /** Endpoints that have failed since the last successful call. */
    private final Set<Endpoint> failed = new HashSet<>();
    /** The time of each endpoint's last successful call. An endpoint that was never tried is missing. */
    private final Map<Endpoint, Long> succeededAt = new HashMap<>();

    Members(List<Endpoint> given) {
        this.given = given;
        known = given;
        current = given.get(0);
    }

    void noteSuccess(Endpoint endpoint) {
        succeededAt.put(endpoint, now());
        failed.clear();
    }

    /** Moves to the next endpoint, at the own site if possible. */
    void moveOn(boolean wasReached) {
        failed.add(current);
        succeededAt.putIfAbsent(current, LONG_AGO);

        List<Endpoint> others = new ArrayList<>(known);
        Collections.rotate(others, -Math.max(known.indexOf(current), 0));
        others.remove(current);
        if (failed.containsAll(others)) failed.clear();
        // Behind a load balancer or a tunnel, no discovered address may be reachable.
        if (!wasReached && !given.contains(current)) others.retainAll(given);

        // The latest success wins. In plain rotation, a busy cluster would send the client back to a member that is cut off
        // at every other slow response.
        Comparator<Endpoint> preference = Comparator.<Endpoint, Boolean>comparing(failed::contains)
            .thenComparing(this::isFar)
            .thenComparing(endpoint -> -succeededAt.getOrDefault(endpoint, FOREVER));
        if (!others.isEmpty()) current = Collections.min(others, preference);
    }

    /** Returns true if another site may take over at a given endpoint, while the member in use goes on serving. */
    boolean mayMissFailover() {
        Predicate<Endpoint> isElsewhere = other -> !sites.containsKey(other) || !sites.get(other).equals(sites.get(current));
        return hasSeveralSites && given.stream().anyMatch(other -> !other.equals(current) && isElsewhere.test(other));
    }

    /** Returns the endpoints of the own site, if a member of another site is in use. */
    List<Endpoint> nearer() {
        return isFar(current) ? known.stream().filter(endpoint -> !isFar(endpoint)).toList() : List.of();
    }

    void learn(Json response) {
        sites.clear();
        String siteOfSender = "";
        for (Json member : response.list("members")) {
            for (Json url : member.list("client_urls")) add(url.value().toString(), member.text("site"));
            if (member.text("id").equals(response.get("header").text("member_id"))) siteOfSender = member.text("site");
        }

        Set<String> givenSites = given.stream().filter(sites::containsKey).map(sites::get).collect(Collectors.toSet());
        if (!givenSites.isEmpty()) {
            ownSites = givenSites;
        } else if (Collections.disjoint(sites.values(), ownSites)) {
            // A load balancer or another name has led to this member.
            ownSites = Set.of(siteOfSender);
        }
        known = Stream.of(given, sites.keySet(), List.of(current)).flatMap(Collection::stream).distinct().toList();
    }

    void forgetDiscovered() {
        known = given;
        hasSeveralSites = false;
        sites.clear();
        ownSites = Set.of();
    }

    private boolean isFar(Endpoint endpoint) {
        return sites.containsKey(endpoint) && !ownSites.contains(sites.get(endpoint));
    }

    private void add(String url, String site) {
        // Passwords and tokens go to these endpoints, too.
        boolean needsTls = given.stream().allMatch(Endpoint::isSecure);
        try {
            Endpoint endpoint = Endpoint.parse(url, needsTls);
            if (endpoint.isSecure() || !needsTls) sites.put(endpoint, site);
        } catch (InvalidException malformed) {
            // The other addresses may still be of use.
        }
    }
}
