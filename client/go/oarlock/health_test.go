package oarlock_test

import (
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func TestHealthFollowsTheSession(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{})
	await := func(state oarlock.SessionState, isReady bool) {
		t.Helper()
		oarlocktest.WaitFor(t, string(state), func() bool {
			health := client.Health()
			return health.Session == state && (health.Check(time.Hour) == nil) == isReady
		})
	}
	await(oarlock.SessionNone, true)
	client.cutOff()
	go client.Lead(t.Context(), "election", idle)
	await(oarlock.SessionOpening, false)
	client.reconnect()
	await(oarlock.SessionValid, true)
	client.cutOff()
	client.EndValidity()
	await(oarlock.SessionUnconfirmed, false)
	client.reconnect()
	wantError(t, client.Shutdown(t.Context()), nil)
	await(oarlock.SessionClosed, false)
}

func TestViewsAgeOnlyDuringAnOutage(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{})
	must(0, client.CreatePool(ctx, "pool", 1))
	cache := must(client.Cache(ctx, "/"))
	must(client.Routes(ctx, "pool"))
	must(client.Resolve(ctx, "web"))
	must(client.Resolve(ctx, "closed")).Close()
	if views := client.Health().Views; len(views) != 3 || views[1].Name != "pool" || views[2].Name != "web" {
		t.Errorf("the views are %v", views)
	}

	client.cutOff()
	oarlocktest.WaitFor(t, "an old cache", func() bool { return cache.Age() > 200*time.Millisecond })
	wantMessage(t, client.Health().Check(0), `the cache "/" was last confirmed`)

	// Nothing changes, so only heartbeats can confirm the views.
	reconnected := time.Now()
	client.reconnect()
	oarlocktest.WaitFor(t, "confirmed views", func() bool {
		elapsed := time.Since(reconnected)
		return client.Health().Check(elapsed) == nil
	})
}

func TestOutageDoesNotEndReadiness(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{})
	openCache := func() error { return errorOf(client.Cache(t.Context(), "/")) }
	client.cutOff()
	opened := inBackground(openCache)
	oarlocktest.WaitFor(t, "the first connection", func() bool { return client.dials.Load() > 0 })
	wantEqual(t, client.Ready(), false)
	client.reconnect()
	wantError(t, receive(t, opened), nil)
	wantEqual(t, client.Ready(), true)

	client.cutOff()
	oarlocktest.WaitFor(t, "an alarm", func() bool { return client.Health().Check(0) != nil })
	client.BackdateReadiness()
	opened = inBackground(openCache)
	dials := client.dials.Load()
	oarlocktest.WaitFor(t, "failed connections", func() bool { return client.dials.Load() > dials+2 })
	wantEqual(t, client.Ready(), true)

	client.Close()
	receive(t, opened)
	wantEqual(t, client.Ready(), false)
}

func TestCheckReportsEndedWorkUntilItIsRepeated(t *testing.T) {
	t.Parallel()
	client := start(t)
	wantError(t, client.JoinPool(t.Context(), "pool", "one", idle), oarlock.ErrRejected)
	wantMessage(t, client.Health().Check(time.Hour), `the instance "one" of pool "pool" has ended`)

	must(0, client.CreatePool(t.Context(), "pool", 1))
	go client.JoinPool(t.Context(), "pool", "one", idle)
	oarlocktest.WaitFor(t, "the end of the alarm", func() bool { return client.Health().Check(time.Hour) == nil })
}
