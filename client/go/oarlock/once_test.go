package oarlock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// onceTests also run against the previous release.
var onceTests = map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
	"command line": testOnceWithTheCommandLine, "failures": testFailedRuns, "outage": testResultOutlastsAnOutage,
	"shutdown": testShutdownWaitsForARun,
}

func TestOnce(t *testing.T) { runOnOneCluster(t, onceTests) }

func succeed(context.Context, *oarlock.JobRun) error { return nil }

func testOnceWithTheCommandLine(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	wantEqual(t, cluster.Run("once", "report/monday", "--ttl=60s", "--", "/bin/echo", "ran"), "ran\n")
	wantEqual(t, must(client.Once(ctx, "report", "monday", succeed)), false)

	list := func(context.Context, *oarlock.JobRun) error {
		if listed := cluster.Run("once", "--list", "report/tuesday"); !strings.Contains(listed, "running") {
			t.Errorf("the list is %s", listed)
		}
		return nil
	}
	wantEqual(t, must(client.Once(ctx, "report", "tuesday", list, oarlock.WithExpectEvery(time.Hour))), true)
	wantEqual(t, cluster.Run("once", "report/tuesday", "--", "/bin/echo", "ran"), "")
	if status := must(client.Get(ctx, "/oarlock/jobs/report")).Value; !strings.Contains(string(status), `"due_unix_ms":1`) {
		t.Errorf("the status is %s", status)
	}
	wantError(t, errorOf(client.Once(ctx, "report", "", succeed)), oarlock.ErrInvalid)
}

func testFailedRuns(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	twice := oarlock.WithRunAttempts(2)
	failure := errors.New("out of paper")
	_, err := client.Once(ctx, "print", "monday", func(context.Context, *oarlock.JobRun) error { return failure }, twice)
	wantError(t, err, failure)
	if status := must(client.Get(ctx, "/oarlock/jobs/print")).Value; !strings.Contains(string(status), "print/monday") {
		t.Errorf("the status is %s", status)
	}

	func() {
		defer func() { wantEqual(t, recover(), any(2)) }()
		client.Once(ctx, "print", "monday", func(_ context.Context, run *oarlock.JobRun) error { panic(run.Attempt) }, twice)
	}()
	wantError(t, errorOf(client.Once(ctx, "print", "monday", succeed, twice)), oarlock.ErrExhausted, oarlock.ErrRejected)

	wantEqual(t, must(client.Once(ctx, "print", "monday", succeed)), true)
	wantError(t, errorOf(client.Get(ctx, "/oarlock/jobs/print")), oarlock.ErrNotFound)
}

func testResultOutlastsAnOutage(t *testing.T, cluster *oarlocktest.Cluster, observer *oarlock.Client) {
	client := newTestClient(t, cluster.Endpoint, oarlock.Config{Timeout: time.Second})
	ctx, cancel := context.WithCancel(t.Context())
	ran, err := client.Once(ctx, "pay", "monday", func(context.Context, *oarlock.JobRun) error {
		client.cutOff()
		cancel()
		return nil
	})
	wantEqual(t, ran, true)
	wantError(t, err, oarlock.ErrUnknown)

	client.reconnect()
	wantEqual(t, must(observer.Once(t.Context(), "pay", "monday", succeed)), false)
}

func testShutdownWaitsForARun(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	var closed <-chan error
	ran, err := client.Once(t.Context(), "mail", "monday", func(ctx context.Context, run *oarlock.JobRun) error {
		closed = inBackground(func() error { return client.Shutdown(t.Context()) })
		receive(t, run.Stopping())
		wantError(t, errorOf(client.Once(ctx, "mail", "tuesday", succeed)), oarlock.ErrClosed)
		wantError(t, errorOf(client.Queue("/mails").Claim(ctx)), oarlock.ErrClosed)
		wantError(t, errorOf(client.Lock(t.Context(), "new work")), oarlock.ErrClosed)

		lock, err := client.Lock(ctx, "needed by the run")
		if err != nil {
			return err
		}
		return lock.Release()
	})
	wantEqual(t, ran, true)
	wantError(t, errors.Join(err, receive(t, closed)), nil)
	wantEqual(t, must(cluster.Client().Once(t.Context(), "mail", "monday", succeed)), false)
}
