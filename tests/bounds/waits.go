// Judges how long the bystanders have waited.

package main

import (
	"fmt"
	"slices"
	"time"
)

const (
	p99Max = 250 * time.Millisecond
	// stallMin is the wait that no keep-alive and no serializable read may reach.
	stallMin = time.Second
)

// waitKind groups the bystanders' operations that have the same limits.
type waitKind string

const (
	// inLogOrder stands for writes and linearizable reads, which wait for the entries before them.
	inLogOrder        waitKind = "writes and reads"
	keepAlives        waitKind = "keep-alives"
	serializableReads waitKind = "serializable reads"
	// ownTimer has no limit, and only helps to explain a failure.
	ownTimer waitKind = "timer"
)

// waitSummary describes the waits of one kind.
type waitSummary struct {
	P99, Longest time.Duration
}

func summarize(waits []time.Duration) waitSummary {
	if len(waits) == 0 {
		return waitSummary{}
	}
	slices.Sort(waits)
	return waitSummary{waits[len(waits)*99/100], waits[len(waits)-1]}
}

func (s waitSummary) String() string {
	if s.Longest == 0 {
		return fmt.Sprintf("%4s/%4s", "-", "-")
	}
	return fmt.Sprintf("%4d/%4d", s.P99.Milliseconds(), s.Longest.Milliseconds())
}

// heavyRequest is the size of the largest single request of a load, or of the removal of its data.
type heavyRequest struct {
	// deletedKeys go by a delete, and sessionKeys by the end of their session.
	deletedKeys, sessionKeys, comparedKeys int
	locks, shards                          int
}

// publishedWait returns the time for which the request may hold up other writes, by docs/limits.md. It is
// zero unless the request changes or compares more than 10,000 records, or more than 1,000 locks or shards.
func (r heavyRequest) publishedWait() time.Duration {
	const recordsMax, objectsMax = 10_000, 1_000
	var wait time.Duration
	for _, part := range []struct{ count, ordinaryMax, inTenthOfSecond int }{
		{r.deletedKeys, recordsMax, 150_000},
		{r.sessionKeys, recordsMax, 10_000},
		{r.comparedKeys, recordsMax, 50_000},
		{r.locks, objectsMax, 1_000},
		{r.shards, objectsMax, 2_000},
	} {
		if count := part.count / *divisor; count > part.ordinaryMax {
			wait += 100 * time.Millisecond * time.Duration(count) / time.Duration(part.inTenthOfSecond)
		}
	}
	return wait
}

// checkWaits records a fault for each limit that the waits have reached.
func (r *cellReport) checkWaits() {
	require := func(kind waitKind, measure string, wait, limit time.Duration) {
		if wait >= limit {
			r.fail(fmt.Errorf("the %s of %s is %d ms, and not below %d; the test's own timer was up to %d ms late",
				measure, kind, wait.Milliseconds(), limit.Milliseconds(), r.waits[ownTimer].Longest.Milliseconds()))
		}
	}
	for _, kind := range []waitKind{keepAlives, serializableReads} {
		require(kind, "p99", r.waits[kind].P99, p99Max)
		require(kind, "longest wait", r.waits[kind].Longest, stallMin)
	}

	require(inLogOrder, "p99", r.waits[inLogOrder].P99, p99Max+r.publishedWait)
	if r.judgesLongestWrite {
		require(inLogOrder, "longest wait", r.waits[inLogOrder].Longest, stallMin+r.publishedWait)
	}
}
