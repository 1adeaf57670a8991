package oarlock;

/** A run of {@link Oarlock#once}. It holds the run's lock, and is a guard for writes. */
public interface Run extends Hold {
    /** Returns the number of this attempt, from 1. */
    int attempt();
}
