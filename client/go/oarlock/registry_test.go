package oarlock_test

import (
	"testing"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

const instanceKey = "/oarlock/services/web/one"

func TestClosingAReplacedRegistrationKeepsTheNewOne(t *testing.T) {
	client := start(t)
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

func TestSetHealthRespectsTheOperator(t *testing.T) {
	cluster := oarlocktest.Start(t)
	client := cluster.Client()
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

func TestInstanceIsRegisteredAgainUnderANewSession(t *testing.T) {
	client := start(t)
	ctx := t.Context()
	must(client.Register(ctx, "web", "one", "192.0.2.1", 1))
	first := must(client.Get(ctx, instanceKey)).Owner
	client.ExpireSession()
	oarlocktest.WaitFor(t, "the new record", func() bool {
		record, err := client.Get(ctx, instanceKey)
		return err == nil && record.Owner != first
	})
}

func TestReplacedRegistrationReturnsWhenItsKeyIsFree(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	client := cluster.Client()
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
