// Judges how long the bystanders have waited.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	p99Max = 250 * time.Millisecond
	// stallMin is the wait that no keep-alive and no serializable read may reach.
	stallMin = time.Second
	// p99SamplesMin is the number of keep-alives after which a p99 is final, and runsMax the number of runs.
	p99SamplesMin = 1000
	runsMax       = 10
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

// bystanderWait is the duration of one operation.
type bystanderWait struct {
	Bystander string
	Took      time.Duration
}

// waitSamples has waits of one kind.
type waitSamples []bystanderWait

// at returns the wait that so many percent of the others do not exceed.
func (s waitSamples) at(percent int) time.Duration {
	if len(s) == 0 {
		return 0
	}
	slices.SortFunc(s, func(a, b bystanderWait) int { return cmp.Compare(a.Took, b.Took) })
	return s[min(len(s)*percent/100, len(s)-1)].Took
}

// delayed returns the longest wait of each bystander that has reached the limit, in milliseconds.
func (s waitSamples) delayed(limit time.Duration) map[string]int64 {
	longest := map[string]int64{}
	for _, wait := range s {
		if wait.Took >= limit {
			longest[wait.Bystander] = max(longest[wait.Bystander], wait.Took.Milliseconds())
		}
	}
	return longest
}

func (s waitSamples) String() string {
	if len(s) == 0 {
		return fmt.Sprintf("%4s/%4s", "-", "-")
	}
	return fmt.Sprintf("%4d/%4d", s.at(99).Milliseconds(), s.at(100).Milliseconds())
}

// heavyRequest is the size of the largest single request of a load, or of the removal of its data.
type heavyRequest struct {
	// deletedKeys go by a delete, and sessionKeys by the end of their session.
	deletedKeys, sessionKeys, comparedKeys int
	// multiZnodes are deleted one by one in a multi.
	multiZnodes   int
	locks, shards int
}

// publishedWait returns the time for which the request may hold up other writes, by docs/limits.md. It is
// zero unless the request changes or compares more than 10,000 records, or more than 1,000 locks or shards.
func (r heavyRequest) publishedWait() time.Duration {
	const recordsMax, objectsMax = 10_000, 1_000
	sessionKeysInTenth := 10_000
	if scaled(r.sessionKeys) > 100_000 {
		sessionKeysInTenth = 5_000
	}

	var wait time.Duration
	for _, part := range []struct{ count, ordinaryMax, inTenthOfSecond int }{
		{r.deletedKeys, recordsMax, 150_000},
		{r.sessionKeys, recordsMax, sessionKeysInTenth},
		{r.comparedKeys, recordsMax, 50_000},
		{r.multiZnodes, recordsMax, 2_000},
		{r.locks, objectsMax, 1_000},
		{r.shards, objectsMax, 2_000},
	} {
		if count := part.count / *divisor; count > part.ordinaryMax {
			wait += 100 * time.Millisecond * time.Duration(count) / time.Duration(part.inTenthOfSecond)
		}
	}
	return wait
}

// checkWaits returns an error for each p99 and each longest wait that has reached its limit.
func (r *cellReport) checkWaits() (ofP99, ofLongest error) {
	check := func(kind waitKind, measure string, percent int, limit time.Duration) error {
		wait := r.waits[kind].at(percent)
		if wait < limit {
			return nil
		}
		return fmt.Errorf("the %s of %s is %d ms, and not below %d; delayed: %v; the test's own timer was up to %d ms late",
			measure, kind, wait.Milliseconds(), limit.Milliseconds(), r.waits[kind].delayed(limit), r.waits[ownTimer].at(100).Milliseconds())
	}

	ofP99 = check(inLogOrder, "p99", 99, p99Max+r.publishedWait)
	if r.judgesLongestWrite {
		ofLongest = check(inLogOrder, "longest wait", 100, stallMin+r.publishedWait)
	}
	for _, kind := range []waitKind{keepAlives, serializableReads} {
		ofP99 = errors.Join(ofP99, check(kind, "p99", 99, p99Max))
		ofLongest = errors.Join(ofLongest, check(kind, "longest wait", 100, stallMin))
	}
	return ofP99, ofLongest
}

// needsMoreWaits returns true if only a p99 is in doubt, and rests on so few waits that a single pause of the machine decides
// it. Repetitions do not end at the first good result, which would favour passing.
func (r *cellReport) needsMoreWaits() bool {
	isInDoubt := r.hasOnlyMissedP99 || r.runs > 1 && len(r.faults) == 0
	return isInDoubt && len(r.waits[keepAlives]) < p99SamplesMin && r.runs < runsMax
}
