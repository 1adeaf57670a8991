package oarlock_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func TestLockOutlastsABalancerThatKeepsChoosingAFrozenMember(t *testing.T) {
	t.Parallel()
	// The kernel accepts connections for a frozen process, too.
	frozen := must(net.Listen("tcp", "127.0.0.1:0"))
	defer frozen.Close()
	var unluckyDraws atomic.Int32
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{SessionTimeout: 12 * time.Second, DisableDiscovery: true})
	client.connect = func(ctx context.Context, network, address string) (net.Conn, error) {
		if unluckyDraws.Add(-1) >= 0 {
			address = frozen.Addr().String()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	lock := must(client.Lock(t.Context(), "lock"))

	// At one connection a second, these would last longer than the session.
	unluckyDraws.Store(14)
	client.cutOff()
	client.reconnect()
	eventually(t, func() (any, error) { return nil, client.KeepAliveNow() })
	wantError(t, lock.Check(), nil)
}
