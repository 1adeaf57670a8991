package oarlock;

/**
 * The leader of an election.
 *
 * @param value the value with which it has campaigned, or which it has proclaimed since
 * @param token the fencing token of its term
 */
public record Leader(String value, long token) {}
