package oarlock_test

import (
	"path/filepath"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

const instanceKey = "/oarlock/services/web/one"

// registryTests also run against the previous release.
var registryTests = map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
	"successor": testClosingAReplacedRegistrationKeepsTheNewOne, "operator": testSetHealthRespectsTheOperator,
	"new session": testInstanceIsRegisteredAgainUnderANewSession, "replaced": testReplacedRegistrationReturnsWhenItsKeyIsFree,
	"shutdown": testShutdownDrainsAnInstance,
}

func TestRegistry(t *testing.T) { runOnOneCluster(t, registryTests) }

func testClosingAReplacedRegistrationKeepsTheNewOne(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	first := must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	created := must(client.Get(ctx, instanceKey)).CreateRevision
	second := must(client.Register(ctx, "web", "one", "192.0.2.1", 2))
	wantError(t, first.SetHealth(ctx, oarlock.HealthCritical, ""), oarlock.ErrClosed)
	if err := first.Close(); err != nil {
		t.Error(err)
	}
	if record, err := client.Get(ctx, instanceKey); err != nil || record.CreateRevision != created {
		t.Errorf("the instance was deregistered: %+v, %v", record, err)
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
	_, err := client.Get(ctx, instanceKey)
	wantError(t, err, oarlock.ErrNotFound)
}

func testSetHealthRespectsTheOperator(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	registration := must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	for _, step := range []struct{ operator, own, want oarlock.Health }{
		{"draining", "passing", "draining"},
		{"", "critical", "critical"},
		{"", "warning", "draining"},
		{"passing", "warning", "warning"},
		{"", "passing", "passing"},
	} {
		if step.operator != "" {
			cluster.Run("service", "health", "web", "one", string(step.operator))
		}
		if err := registration.SetHealth(ctx, step.own, ""); err != nil {
			t.Error(err)
		}
		if all := must(client.Resolve(ctx, "web")).All(); len(all) != 1 || all[0].Health != step.want {
			t.Errorf("after %+v, the instances are %+v", step, all)
		}
	}
	cluster.Run("service", "deregister", "web", "one")
	wantError(t, registration.SetHealth(ctx, oarlock.HealthWarning, ""), oarlock.ErrNotFound)
	_, err := client.Get(ctx, instanceKey)
	wantError(t, err, oarlock.ErrNotFound)
}

func testInstanceIsRegisteredAgainUnderANewSession(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	first := must(client.Get(ctx, instanceKey)).Owner
	client.ExpireSession()
	oarlocktest.WaitFor(t, "the new record", func() bool {
		record, err := client.Get(ctx, instanceKey)
		return err == nil && record.Owner != first
	})
}

func testReplacedRegistrationReturnsWhenItsKeyIsFree(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	first := must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	service := must(client.Resolve(ctx, "web"))
	for _, how := range []string{"deregisters", "ends"} {
		other := cluster.Client()
		second := must(other.Register(ctx, "web", "one", "192.0.2.1", 2))
		// This change keeps the owner, but is no operator's override.
		must(0, second.SetHealth(ctx, oarlock.HealthDraining, ""))
		oarlocktest.WaitFor(t, "the replacement", func() bool { return len(service.Instances()) == 0 })
		if how == "deregisters" {
			second.Close()
		}
		other.Close()
		oarlocktest.WaitFor(t, "the return after the other process "+how, func() bool {
			instances := service.Instances()
			return len(instances) == 1 && instances[0].Port == 1 && instances[0].Health == oarlock.HealthPassing
		})
	}
	cluster.Run("service", "deregister", "web", "one")
	wantError(t, first.SetHealth(ctx, oarlock.HealthPassing, ""), oarlock.ErrNotFound)
}

func testShutdownDrainsAnInstance(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	registration := must(client.Register(ctx, "shop", "one", "192.0.2.1", 1))
	must(client.Register(ctx, "shop", "two", "192.0.2.1", 2, oarlock.WithHealth(oarlock.HealthCritical)))
	service := must(cluster.Client().Resolve(ctx, "shop"))
	lock := must(client.Lock(ctx, "shop"))

	closed := inBackground(func() error { return client.Shutdown(ctx) })
	oarlocktest.WaitFor(t, "a draining instance", func() bool { return service.All()[0].Health == oarlock.HealthDraining })
	must(0, registration.SetHealth(ctx, oarlock.HealthPassing, ""))
	all := must(client.Resolve(ctx, "shop")).All()
	wantEqual(t, [2]oarlock.Health{all[0].Health, all[1].Health}, [2]oarlock.Health{oarlock.HealthDraining, oarlock.HealthCritical})

	lock.Release()
	wantError(t, receive(t, closed), nil)
	oarlocktest.WaitFor(t, "the deregistration", func() bool { return len(service.All()) == 0 })
	wantEqual(t, len(service.Expired()), 0)
}

func TestSavedListKeepsInstancesThatHaveAllExpired(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := oarlocktest.Start(t)
	server := newTestClient(t, cluster.Endpoint, oarlock.Config{SessionTimeout: 3 * time.Second})
	must(server.Register(ctx, "web", "one", "192.0.2.1", 1))
	path := filepath.Join(t.TempDir(), "web.json")
	service := must(cluster.Client().ResolveSaved(ctx, "web", path))
	server.cutOff()
	oarlocktest.WaitFor(t, "the expiry", func() bool { return len(service.Instances()) == 0 })
	wantEqual(t, len(service.Expired()), 1)
	service.Close()

	wantEqual(t, len(must(server.ResolveSaved(ctx, "web", path)).Instances()), 1)
}
