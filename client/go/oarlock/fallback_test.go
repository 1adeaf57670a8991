package oarlock_test

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// startPreviousRelease runs a member of the previous release. upgrade replaces it with one of this release.
func startPreviousRelease(t *testing.T) (cluster *oarlocktest.Cluster, upgrade func()) {
	previous := os.Getenv("OARLOCK_PREVIOUS")
	if previous == "" {
		required := strings.Split(os.Getenv("OARLOCK_REQUIRE"), ",")
		if slices.Contains(required, "all") || slices.Contains(required, "previous-release") {
			t.Fatal("OARLOCK_PREVIOUS is not set")
		}
		t.Skip("OARLOCK_PREVIOUS is not set")
	}
	// The started cluster only lends its methods.
	cluster = oarlocktest.Start(t)
	cluster.Endpoint = freeURL()
	peerURL := freeURL()
	flags := []string{"--name=n1", "--data-dir=" + filepath.Join(t.TempDir(), "data"), "--initial-cluster=n1=" + peerURL}
	stop := runServer(t, previous, cluster.Endpoint, peerURL, flags)

	return cluster, func() {
		stop()
		runServer(t, filepath.Join(os.Getenv("TEST_PROGRAMS"), "oarlockd"), cluster.Endpoint, peerURL, flags)
	}
}

func TestPreviousRelease(t *testing.T) {
	t.Parallel()
	cluster, _ := startPreviousRelease(t)
	for subject, tests := range map[string]map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
		"queue": queueTests, "registry": registryTests, "once": onceTests, "pool": {"hand-over": testShutdownHandsShardsOver},
	} {
		for name, test := range tests {
			t.Run(subject+"/"+name, func(t *testing.T) {
				test(t, cluster, oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{cluster.Endpoint}}))
			})
		}
	}
}

func TestWorkContinuesThroughAnUpgrade(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster, upgrade := startPreviousRelease(t)
	var methods sync.Map
	note := func(_ context.Context, call oarlock.CallInfo) { methods.Store(call.Method, call.Err) }
	client := newTestClient(t, cluster.Endpoint, oarlock.Config{Hooks: oarlock.Hooks{Call: note}})
	defer client.Close() // before the new member stops

	queue := client.Queue("/mails")
	must(queue.Put(ctx, []byte("old")))
	item := must(queue.Claim(ctx))
	registration := must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	lead := must(client.Campaign(ctx, "election", "old"))
	nextLeader, stopObserving := iter.Pull2(client.Observe(ctx, "election"))
	defer stopObserving()
	wantLeader := func(value string) {
		leader, err, _ := nextLeader()
		wantEqual(t, must(leader, err).Value, value)
	}
	wantLeader("old")

	must(client.Once(ctx, "report", "monday", func(context.Context, *oarlock.JobRun) error {
		upgrade()
		oarlocktest.WaitFor(t, "the calls of the new level", func() bool {
			must(client.Queue("/probes").Put(ctx, nil))
			_, isUsed := methods.Load("oarlock.v1.Queues/Put")
			return isUsed
		})
		return nil
	}))

	wantEqual(t, must(client.Once(ctx, "report", "monday", succeed)), false)
	must(0, item.Complete(ctx))
	must(queue.Put(ctx, []byte("new")))
	wantEqual(t, string(must(queue.Claim(ctx)).Payload), "new")
	must(0, registration.SetHealth(ctx, oarlock.HealthWarning, ""))
	must(0, lead.Proclaim(ctx, "new"))
	wantLeader("new")
	for _, method := range []string{"oarlock.v1.Queues/Claim", "oarlock.v1.Jobs/Begin"} {
		if err, isUsed := methods.Load(method); !isUsed || err != nil {
			t.Errorf("%s was not used, or has failed: %v", method, err)
		}
	}
}
