// Reads from the members' metrics what may have delayed the bystanders. No check depends on it.

package main

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// stallMetrics has the members' counts of rounds and of syncs, by the limits of their durations.
type stallMetrics map[stallBucket]float64

type stallBucket struct {
	member, metric string
	limitSeconds   float64
}

// readStallMetrics leaves out members that do not answer at once.
func (b *testBed) readStallMetrics() stallMetrics {
	counts := stallMetrics{}
	if !isOarlock() {
		return counts
	}
	ctx, cancel := context.WithTimeout(b.ctx, time.Second)
	defer cancel()
	for _, member := range b.members {
		page, _ := member.fetch(ctx, "/metrics")
		// The buckets of a histogram are in order, and each includes those before it.
		below := map[string]float64{}
		for _, match := range allMatches(`oarlock_(round|fsync)_duration_seconds_bucket\{le="(\S+)"\} (\S+)`, page) {
			limit, _ := strconv.ParseFloat(match[2], 64)
			count, _ := strconv.ParseFloat(match[3], 64)
			counts[stallBucket{member.name(), match[1], limit}] = count - below[match[1]]
			below[match[1]] = count
		}
	}
	return counts
}

// describeSince names the limits of the longest round and the longest sync since an earlier reading.
func (counts stallMetrics) describeSince(before stallMetrics) string {
	longest := map[string]float64{}
	for bucket, count := range counts {
		if earlier, wasRead := before[bucket]; wasRead && count > earlier {
			longest[bucket.metric] = max(longest[bucket.metric], bucket.limitSeconds)
		}
	}
	return fmt.Sprintf("rounds < %.0f ms, syncs < %.0f ms", 1000*longest["round"], 1000*longest["fsync"])
}
