package oarlock;

import java.util.List;

/** The instances of a service, which follow the cluster. For an unknown service the lists are empty. */
public interface Resolver extends LiveView {
    /** Returns the instances that may get new work. */
    default List<Instance> instances() {
        return all().stream().filter(instance -> instance.health().isUsable()).toList();
    }

    /** Returns all instances, whatever their health. */
    List<Instance> all();
}
