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
