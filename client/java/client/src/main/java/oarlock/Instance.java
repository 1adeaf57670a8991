package oarlock;

import java.util.List;
import java.util.Map;

/**
 * An instance of a service. Begin with {@link #of}.
 *
 * @param name 1 to 63 of a-z, 0-9 and hyphens
 * @param address an IP address or a host name that others can reach
 * @param ports further ports by name, such as {@code metrics}
 * @param zone the failure domain, such as a rack or an availability zone
 * @param weight the share of the load, relative to other instances
 */
public record Instance(
    String name, String address, int port, Map<String, Integer> ports, String zone, int weight, List<String> tags,
    Map<String, String> metadata, Status health, String healthReason) {

    /** The health of an instance. */
    public enum Status {
        PASSING, WARNING, DRAINING, CRITICAL;

        /** Returns true if the instance may get new work. */
        public boolean isUsable() {
            return this == PASSING || this == WARNING;
        }
    }

    /** Copies the collections. */
    public Instance {
        ports = Map.copyOf(ports);
        tags = List.copyOf(tags);
        metadata = Map.copyOf(metadata);
    }

    /** Returns a passing instance with the weight 100. */
    public static Instance of(String name, String address, int port) {
        return new Instance(name, address, port, Map.of(), "", 100, List.of(), Map.of(), Status.PASSING, "");
    }

    /** Returns a copy with another health, and its explanation for operators. */
    public Instance withHealth(Status status, String reason) {
        return new Instance(name, address, port, ports, zone, weight, tags, metadata, status, reason);
    }

    /** Returns address and port as in a URL, such as {@code 10.0.0.7:80} or {@code [::1]:80}. */
    public String authority() {
        return (address.contains(":") ? "[" + address + "]" : address) + ":" + port;
    }
}
