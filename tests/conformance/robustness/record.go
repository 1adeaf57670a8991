package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	// The validator's memory grows with the square of the number of requests.
	requestsPerSecond = 200
	// Counted in revisions, not in seconds, so that a slow machine checks as much as a fast one.
	revisionsBetweenFaults = 150
	// Covers the backoff with which gRPC reconnects, on a busy machine.
	progressTimeout = time.Minute
)

func init() {
	// With etcd's 200 ms, a busy machine leaves too many writes without an answer.
	traffic.RequestTimeout = 500 * time.Millisecond
}

// A recorder runs the clients of one history.
type recorder struct {
	endpoints []string
	clients   *client.ClientSet
	// The revision of the latest event that the watch of all keys has received from each member.
	watched [memberCount]atomic.Int64
}

// record runs the traffic under the faults of the seed. With an error, it returns the history up to there.
func record(members cluster, load traffic.Traffic, seed uint64) (history, error) {
	endpoints, err := members.reset()
	if err != nil {
		return history{}, err
	}
	r := &recorder{endpoints: endpoints, clients: client.NewSet(identity.NewIDProvider(), time.Now())}
	err = r.run(members, load, planFaults(seed))
	return history{clients: r.clients.Reports(), oneEventPerRevision: load.ExpectUniqueRevision()}, err
}

func (r *recorder) run(members cluster, load traffic.Traffic, faults []fault) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	// The validator needs a read at revision 1, and an acknowledged write at the end.
	marker, err := r.clients.NewClient(r.endpoints)
	if err != nil {
		return err
	}
	readCtx, cancelRead := context.WithTimeout(ctx, progressTimeout)
	defer cancelRead()
	if _, err := marker.Get(readCtx, "end"); err != nil {
		return fmt.Errorf("the first read: %w", err)
	}

	for member, endpoint := range r.endpoints {
		watcher, err := r.clients.NewClient([]string{endpoint})
		if err != nil {
			return err
		}
		watchers.Go(func() { watchAllKeys(ctx, watcher, &r.watched[member]) })
		watchers.Go(func() { requestProgress(ctx, watcher) })
	}
	if err := r.runTraffic(ctx, members, load, faults); err != nil {
		return err
	}

	writeCtx, cancelWrite := context.WithTimeout(ctx, progressTimeout)
	defer cancelWrite()
	last, err := marker.Put(writeCtx, "end", "")
	if err != nil {
		return fmt.Errorf("the last write: %w", err)
	}
	return r.waitForRevision(last.Header.Revision)
}

// runTraffic sends requests until the cluster has recovered from the last fault.
func (r *recorder) runTraffic(ctx context.Context, members cluster, load traffic.Traffic, faults []fault) error {
	var loops sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	finish := make(chan struct{})
	defer func() {
		// Requests in flight get time to finish. Some have no timeout of their own.
		close(finish)
		time.Sleep(traffic.RequestTimeout)
		cancel()
		loops.Wait()
	}()

	if err := r.startLoops(ctx, &loops, load, finish); err != nil {
		return err
	}
	if err := r.waitForRevision(revisionsBetweenFaults); err != nil {
		return err
	}
	for _, f := range faults {
		if err := members.inject(f); err != nil {
			return err
		}
		if err := r.waitForRevision(r.highestWatched() + revisionsBetweenFaults); err != nil {
			return fmt.Errorf("after a %s of %v: %w", f.action, f.duration, err)
		}
	}
	return nil
}

func (r *recorder) startLoops(ctx context.Context, loops *sync.WaitGroup, load traffic.Traffic, finish <-chan struct{}) error {
	compactor, err := r.clients.NewClient(r.endpoints)
	if err != nil {
		return err
	}
	loops.Go(func() { r.compact(ctx, compactor) })

	profile := &traffic.KeyValueHigh
	requests := traffic.RunTrafficLoopParam{
		QPSLimiter:                         rate.NewLimiter(requestsPerSecond, requestsPerSecond/10),
		IDs:                                r.clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           traffic.NewKeyStore(10, "key"),
		Storage:                            traffic.NewKubernetesStorage(),
		Finish:                             finish,
	}
	watches := traffic.RunWatchLoopParam{
		Config:     traffic.WatchDefault,
		QPSLimiter: requests.QPSLimiter,
		KeyStore:   requests.KeyStore,
		Storage:    requests.Storage,
		Finish:     finish,
		Logger:     zap.NewNop(),
	}
	return errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, loops, profile, r.endpoints, r.clients, load, requests),
		traffic.SimulateWatchTraffic(ctx, loops, &watches.Config, r.endpoints, r.clients, load, watches),
	)
}

// compact removes history every second, but only what some watch has received. etcd's own loops may remove more, and
// then nothing shows which unanswered write has made a revision.
func (r *recorder) compact(ctx context.Context, compactor *client.RecordingClient) {
	var revision int64
	for sleep(ctx, time.Second) {
		highest := r.highestWatched()
		if highest <= revision {
			continue
		}
		revision += 1 + rand.Int64N(highest-revision)
		requestCtx, cancel := context.WithTimeout(ctx, traffic.RequestTimeout)
		_, _ = compactor.Compact(requestCtx, revision) // the client records the outcome
		cancel()
	}
}

// watchAllKeys follows one member until ctx ends. After a compaction, it continues at the oldest revision that is left.
func watchAllKeys(ctx context.Context, watcher *client.RecordingClient, watched *atomic.Int64) {
	const withPrefix, withProgress, withPrevious = true, true, true
	next := int64(1)
	for ctx.Err() == nil {
		for response := range watcher.Watch(ctx, "", next, withPrefix, withProgress, withPrevious) {
			for _, event := range response.Events {
				watched.Store(event.Kv.ModRevision)
			}
			next = max(next, watched.Load()+1, response.CompactRevision)
		}
		sleep(ctx, 10*time.Millisecond)
	}
}

// requestProgress asks for bookmarks, as Kubernetes' watch cache does.
func requestProgress(ctx context.Context, watcher *client.RecordingClient) {
	for sleep(ctx, 100*time.Millisecond) {
		_ = watcher.RequestProgress(ctx) // the check of the coverage notices if no bookmarks arrive
	}
}

func (r *recorder) highestWatched() int64 {
	var highest int64
	for member := range r.watched {
		highest = max(highest, r.watched[member].Load())
	}
	return highest
}

// waitForRevision waits until every member has sent this revision. The validator accepts a watch that falls silent.
func (r *recorder) waitForRevision(revision int64) error {
	deadline := time.Now().Add(progressTimeout)
	for member := range r.watched {
		for r.watched[member].Load() < revision {
			if time.Now().After(deadline) {
				return fmt.Errorf("the watch at n%d has reached revision %d, and not %d within %v",
					member+1, r.watched[member].Load(), revision, progressTimeout)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return nil
}

// sleep waits, and returns false if ctx ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return true
	}
}
