// Measures the waits of keep-alives and serializable reads. The libraries' own keep-alives are too rare for that.

package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
)

// probeInterval is the pause between a probe's requests, and so the part of a stall that it may miss.
const probeInterval = 50 * time.Millisecond

// startProbes gives each origin a lease and, in Oarlock, a session. The holders' own sessions get no extra keep-alives,
// which would hide their loss.
func (g *bystanderGroup) startProbes(origins []bystanderOrigin) error {
	if *server == "zookeeper" {
		return nil
	}
	go g.measureTimer()
	for _, origin := range origins {
		name := fmt.Sprintf("probe-%s-%s", origin.user, origin.member.name())
		err := retry(g.ctx, setupTimeout, func(ctx context.Context) error { return g.startProbesOf(ctx, origin, name) })
		if err != nil {
			return fmt.Errorf("bystander %s: %w", name, err)
		}
	}
	return nil
}

func (g *bystanderGroup) startProbesOf(ctx context.Context, origin bystanderOrigin, name string) error {
	client, err := origin.etcdClient()
	if err != nil {
		return err
	}
	lease, err := client.Grant(ctx, int64(sessionTimeout().Seconds()))
	if err != nil {
		return err
	}
	// The first renewal logs in, which must not count as a wait of the first cell.
	renewer := &leaseRenewer{client: client, lease: lease.ID}
	if err := renewer.renew(ctx); err != nil {
		return err
	}

	if isOarlock() {
		sessions := oarlockpb.NewSessionsClient(client.ActiveConnection())
		opened, err := sessions.Open(ctx, &oarlockpb.OpenSessionRequest{TimeoutMs: uint64(sessionTimeout().Milliseconds())})
		if err != nil {
			return err
		}
		request := &oarlockpb.KeepAliveRequest{Session: opened.GetSession()}
		go g.probe(keepAlives, name, func(ctx context.Context) error { return errorOf(sessions.KeepAlive(ctx, request)) })
	}
	go g.probe(keepAlives, name, renewer.renew)
	go g.probe(serializableReads, name, func(ctx context.Context) error {
		return errorOf(client.Get(ctx, "/none", clientv3.WithSerializable()))
	})
	return nil
}

// leaseRenewer renews a lease on one stream, as clientv3's KeepAlive does. KeepAliveOnce would measure logins instead:
// clientv3 logs in for each new stream, and a login is a linearizable read.
type leaseRenewer struct {
	client *clientv3.Client
	lease  clientv3.LeaseID
	stream etcdserverpb.Lease_LeaseKeepAliveClient
	close  context.CancelFunc
}

// renew waits for one confirmation. After an error, the next call opens a new stream.
func (r *leaseRenewer) renew(ctx context.Context) (err error) {
	var streaming context.Context
	if r.stream == nil {
		streaming, r.close = context.WithCancel(r.client.Ctx())
	}
	defer context.AfterFunc(ctx, r.close)()
	defer func() {
		if err != nil {
			r.close()
			r.stream = nil
		}
	}()

	if r.stream == nil {
		if r.stream, err = clientv3.RetryLeaseClient(r.client).LeaseKeepAlive(streaming); err != nil {
			return err
		}
	}
	if err := r.stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(r.lease)}); err != nil {
		return err
	}
	reply, err := r.stream.Recv()
	if err == nil && reply.GetTTL() <= 0 {
		return rpctypes.ErrLeaseNotFound
	}
	return err
}

func (g *bystanderGroup) probe(kind waitKind, name string, operation func(context.Context) error) {
	for pause(g.ctx, probeInterval) {
		g.timeOperation(&g.probing, kind, name, operation)
	}
}

// measureTimer records how late a timer is. That tells a stall of the whole machine from one of a member.
func (g *bystanderGroup) measureTimer() {
	for began := time.Now(); pause(g.ctx, probeInterval); began = time.Now() {
		g.mutex.Lock()
		g.latencies[ownTimer] = append(g.latencies[ownTimer], bystanderWait{Took: time.Since(began) - probeInterval})
		g.mutex.Unlock()
	}
}

// awaitProbes returns when the open probes have ended, so that a stall that still lasts is recorded.
func (g *bystanderGroup) awaitProbes() {
	g.probing.Lock()
	defer g.probing.Unlock()
}
