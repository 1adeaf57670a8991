// Measures the waits of keep-alives and serializable reads. The libraries' own keep-alives are too rare for that.

package main

import (
	"context"
	"fmt"
	"time"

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

	if isOarlock() {
		sessions := oarlockpb.NewSessionsClient(client.ActiveConnection())
		opened, err := sessions.Open(ctx, &oarlockpb.OpenSessionRequest{TimeoutMs: uint64(sessionTimeout().Milliseconds())})
		if err != nil {
			return err
		}
		request := &oarlockpb.KeepAliveRequest{Session: opened.GetSession()}
		go g.probe(keepAlives, name, func(ctx context.Context) error { return errorOf(sessions.KeepAlive(ctx, request)) })
	}
	go g.probe(keepAlives, name, func(ctx context.Context) error { return errorOf(client.KeepAliveOnce(ctx, lease.ID)) })
	go g.probe(serializableReads, name, func(ctx context.Context) error {
		return errorOf(client.Get(ctx, "/none", clientv3.WithSerializable()))
	})
	return nil
}

func (g *bystanderGroup) probe(kind waitKind, name string, operation func(context.Context) error) {
	for pause(g.ctx, probeInterval) {
		g.timeOperation(&g.probing, kind, name, operation)
	}
}

// awaitProbes returns when the open probes have ended, so that a stall that still lasts is recorded.
func (g *bystanderGroup) awaitProbes() {
	g.probing.Lock()
	defer g.probing.Unlock()
}
