package oarlock_test

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// publicCalls has a trial for every method that uses the network and takes a context.
var publicCalls = []struct {
	method  string
	prepare func(context.Context, *trial)
}{
	{"Client.Put", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Put(ctx, r.key, nil)) })},
	{"Client.Delete", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Delete(ctx, r.key)) })},
	{"Client.Add", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Add(ctx, r.key, 1)) })},
	{"Client.CompareAndSwap", onKey(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.CompareAndSwap(ctx, r.key, []byte("1"), nil))
	})},
	{"Client.Txn", onKey(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.Txn(ctx, oarlock.Txn{Then: []oarlock.Op{oarlock.OpDelete(r.key)}}))
	})},
	{"Client.Ephemeral", onKey(func(ctx context.Context, r *trial) error { return r.closeLater(r.client.Ephemeral(ctx, r.key, nil)) })},
	{"Client.Register", onKey(func(ctx context.Context, r *trial) error {
		return r.closeLater(r.client.Register(ctx, "web", r.name, "192.0.2.1", 1))
	})},
	{"Client.Ephemeral", func(ctx context.Context, r *trial) {
		r.finish = must(r.client.Ephemeral(ctx, r.key, []byte("1"))).Close
		r.call = func(ctx context.Context) error { return r.closeLater(r.client.Ephemeral(ctx, r.key, nil)) }
		r.watchValue()
	}},
	{"Ephemeral.Set", func(ctx context.Context, r *trial) {
		key := must(r.client.Ephemeral(ctx, r.key, []byte("1")))
		r.finish = key.Close
		r.call = func(ctx context.Context) error { return key.Set(ctx, nil) }
		r.watchValue()
	}},
	{"Registration.SetHealth", func(ctx context.Context, r *trial) {
		registration := must(r.client.Register(ctx, "web", r.name, "192.0.2.1", 1))
		r.finish = registration.Close
		r.call = func(ctx context.Context) error { return registration.SetHealth(ctx, oarlock.HealthWarning, "") }
		r.watchValue()
	}},
	{"Client.Lock", onLock((*oarlock.Client).Lock)},
	{"Client.ReadLock", onLock((*oarlock.Client).ReadLock)},
	{"Client.WriteLock", onLock((*oarlock.Client).WriteLock)},
	{"Client.Semaphore", func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.releaseLater(r.client.Semaphore(ctx, r.name, 2, 1)) }
	}},
	{"Client.Campaign", func(ctx context.Context, r *trial) {
		lead := must(r.observer.Campaign(ctx, r.name, ""))
		r.finish = lead.Release
		r.call = func(ctx context.Context) error {
			return r.releaseLater(r.client.Campaign(ctx, r.name, "", oarlock.WithPriority(1), oarlock.WithPreempt()))
		}
		r.hasHappened = func() bool { return !must(r.observer.CheckToken(ctx, lead)) }
	}},
	{"Client.Lead", func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.client.Lead(ctx, r.name, idle) }
	}},
	{"Client.Once", func(ctx context.Context, r *trial) {
		hasRun := false
		r.call = func(ctx context.Context) error {
			return errorOf(r.client.Once(ctx, r.name, "today", func(context.Context, *oarlock.JobRun) error {
				hasRun = true
				return nil
			}))
		}
		r.hasHappened = func() bool { return hasRun }
		// An interruption must neither use up the only attempt, nor keep the lock.
		r.finish = func() error {
			return errorOf(r.observer.Once(ctx, r.name, "today", succeed, oarlock.WithRunAttempts(1), oarlock.WithWait(oarlocktest.Timeout)))
		}
	}},
	{"Lock.Proclaim", func(ctx context.Context, r *trial) {
		lead := must(r.client.Campaign(ctx, r.name, "old"))
		r.finish = lead.Release
		r.call = func(ctx context.Context) error { return lead.Proclaim(ctx, "new") }
		r.hasHappened = func() bool { return must(r.observer.Leader(ctx, r.name)).Value == "new" }
	}},
	{"Client.CreatePool", func(ctx context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.client.CreatePool(ctx, r.name, 1) }
		r.hasHappened = func() bool { return r.observer.CreatePool(ctx, r.name, 2) != nil }
	}},
	{"Client.JoinPool", func(ctx context.Context, r *trial) {
		must(0, r.observer.CreatePool(ctx, r.name, 1))
		// JoinPool waits until it has left, which it cannot do during an outage.
		result := make(chan error, 1)
		r.call = func(ctx context.Context) error {
			go func() { result <- r.client.JoinPool(ctx, r.name, "one", idle) }()
			<-ctx.Done()
			return nil
		}
		r.finish = func() error {
			err := <-result
			if _, hasOwner := must(r.observer.Routes(ctx, r.name)).Owner("0"); hasOwner {
				return errors.New("the shard is still owned")
			}
			return err
		}
	}},
	{"Client.CreatePoolWith", func(ctx context.Context, r *trial) {
		r.call = func(ctx context.Context) error {
			return r.client.CreatePoolWith(ctx, r.name, oarlock.PoolSpec{Named: true})
		}
		r.hasHappened = func() bool { return r.observer.CreatePool(ctx, r.name, 2) != nil }
	}},
	{"Client.AddShards", onNamedPool((*oarlock.Client).AddShards, "new")},
	{"Client.RemoveShards", onNamedPool((*oarlock.Client).RemoveShards, "old")},
	{"Client.PutExpiring", func(ctx context.Context, r *trial) {
		r.call = func(ctx context.Context) error {
			return errorOf(r.client.PutExpiring(ctx, r.key, []byte("1"), time.Hour))
		}
		r.finish = func() error { return errorOf(r.observer.Delete(ctx, r.key)) }
		r.watchValue()
	}},
	{"Session.Put", onSession(func(ctx context.Context, r *trial, s *oarlock.Session) error { return errorOf(s.Put(ctx, r.key, nil)) })},
	{"Session.Close", onSession(func(ctx context.Context, _ *trial, s *oarlock.Session) error { return s.Close(ctx) })},
	{"Session.KeepAlive", func(ctx context.Context, r *trial) { r.call = must(r.client.OpenSession(ctx, time.Hour)).KeepAlive }},
	{"Client.RequestRelease", func(ctx context.Context, r *trial) {
		lock := must(r.observer.Lock(ctx, r.name))
		r.finish = lock.Release
		r.call = func(ctx context.Context) error { return r.client.RequestRelease(ctx, r.name, "trial") }
		r.hasHappened = func() bool {
			must(0, r.observer.RequestRelease(ctx, r.name, "afterwards"))
			return must(first(lock.ReleaseRequests(ctx))).Reason == "trial"
		}
	}},
	{"Queue.Put", func(ctx context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return errorOf(r.client.Queue(r.name).Put(ctx, nil)) }
		r.hasHappened = func() bool { return must(r.observer.Queue(r.name).Stats(ctx)).Waiting == 1 }
	}},
	{"Queue.Claim", onQueue((*oarlock.Queue).Claim)},
	{"Queue.TryClaim", onQueue((*oarlock.Queue).TryClaim)},
	{"QueueItem.Complete", onItem(func(ctx context.Context, item *oarlock.QueueItem) error { return item.Complete(ctx) })},
	{"QueueItem.Fail", onItem(func(ctx context.Context, item *oarlock.QueueItem) error { return errorOf(item.Fail(ctx, "", 0)) })},
	{"QueueItem.Reject", onItem(func(ctx context.Context, item *oarlock.QueueItem) error { return item.Reject(ctx, "") })},
	{"Client.WaitUntilCovered", func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.client.WaitUntilCovered(ctx, 1) }
	}},

	{"Client.Get", reading(func(ctx context.Context, r *trial) error { return errorOf(r.client.Get(ctx, r.key)) })},
	{"Client.Query", reading(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.Query(ctx, oarlock.Query{Key: r.key}))
	})},
	{"Client.CheckToken", reading(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.CheckToken(ctx, oarlock.Guard{Kind: oarlock.GuardLock, Name: r.name, Token: 1}))
	})},
	{"Client.Leader", reading(func(ctx context.Context, r *trial) error { return errorOf(r.client.Leader(ctx, r.name)) })},
	{"Client.DescribeLock", reading(func(ctx context.Context, r *trial) error { return errorOf(r.client.DescribeLock(ctx, r.name)) })},
	{"Client.OpenSession", reading(func(ctx context.Context, r *trial) error { return errorOf(r.client.OpenSession(ctx, time.Hour)) })},
	{"Queue.Stats", reading(func(ctx context.Context, r *trial) error { return errorOf(r.client.Queue(r.name).Stats(ctx)) })},
	{"Client.Watch", reading(func(ctx context.Context, r *trial) error { return errorOf(first(r.client.Watch(ctx, r.key))) })},
	{"Client.WatchKey", reading(func(ctx context.Context, r *trial) error { return errorOf(first(r.client.WatchKey(ctx, r.key))) })},
	{"Client.Observe", reading(func(ctx context.Context, r *trial) error { return errorOf(first(r.client.Observe(ctx, r.name))) })},
	{"Client.Cache", reading(func(ctx context.Context, r *trial) error { return r.closeLater(r.client.Cache(ctx, r.key)) })},
	{"Client.Resolve", reading(func(ctx context.Context, r *trial) error { return r.closeLater(r.client.Resolve(ctx, r.name)) })},
	{"Client.ResolveSaved", reading(func(ctx context.Context, r *trial) error {
		return r.closeLater(r.client.ResolveSaved(ctx, r.name, filepath.Join(r.folder, r.name)))
	})},
	{"Client.Range", reading(func(ctx context.Context, r *trial) error {
		_, _, err := r.client.Range(ctx, r.key)
		return err
	})},
	{"Client.Routes", func(ctx context.Context, r *trial) {
		must(0, r.observer.CreatePool(ctx, r.name, 1))
		reading(func(ctx context.Context, r *trial) error { return r.closeLater(r.client.Routes(ctx, r.name)) })(ctx, r)
	}},
	{"Lock.ReleaseRequests", func(ctx context.Context, r *trial) {
		lock := must(r.client.Lock(ctx, r.name))
		r.finish = lock.Release
		reading(func(ctx context.Context, _ *trial) error { return errorOf(first(lock.ReleaseRequests(ctx))) })(ctx, r)
	}},
}

// otherMethods has the remaining methods that can fail, by the reason why publicCalls lacks them.
var otherMethods = map[string][]string{
	"see TestCallsThatContinueInTheBackgroundSaySo": {"Lock.Release", "QueueItem.Release", "Ephemeral.Close", "Registration.Close"},
	"see the tests of closing":                      {"Client.Close", "Client.Shutdown"},
	"only for tests":                                {"Client.KeepAliveNow"},
	"needs no network": {
		"Lock.Check", "Lock.Token", "QueueItem.Check", "QueueItem.Token", "Shard.Check", "Shard.Token",
		"Cache.Close", "Cache.Err", "Service.Close", "Service.Err", "Routes.Close", "Routes.Err",
	},
}

func TestEveryMethodThatCanFailHasATrial(t *testing.T) {
	listed := slices.Concat(slices.Collect(maps.Values(otherMethods))...)
	for _, call := range publicCalls {
		listed = append(listed, call.method)
	}
	// A Shard reaches the program as an argument, and all other handles as results.
	handles := []reflect.Type{reflect.TypeFor[*oarlock.Client](), reflect.TypeFor[*oarlock.Shard]()}
	for next := 0; next < len(handles); next++ {
		for i := range handles[next].NumMethod() {
			method := handles[next].Method(i)
			name := handles[next].Elem().Name() + "." + method.Name
			for j := range method.Type.NumOut() {
				result := method.Type.Out(j)
				if result.Kind() == reflect.Pointer && !slices.Contains(handles, result) {
					handles = append(handles, result)
				}
				if (result == reflect.TypeFor[error]() || result.Kind() == reflect.Func) && !slices.Contains(listed, name) {
					t.Errorf("add %s to publicCalls", name)
				}
			}
		}
	}
}

// reading prepares a call that has no effect.
func reading(call func(context.Context, *trial) error) func(context.Context, *trial) {
	return func(_ context.Context, r *trial) {
		r.isRead = true
		r.call = func(ctx context.Context) error { return call(ctx, r) }
	}
}

// onNamedPool prepares a call that changes a pool with the shard "old".
func onNamedPool(change func(*oarlock.Client, context.Context, string, ...string) error, shard string) func(context.Context, *trial) {
	return func(ctx context.Context, r *trial) {
		must(0, r.observer.CreatePoolWith(ctx, r.name, oarlock.PoolSpec{Named: true}))
		must(0, r.observer.AddShards(ctx, r.name, "old"))
		r.call = func(ctx context.Context) error { return change(r.client, ctx, r.name, shard) }
		r.hasHappened = func() bool { return r.observer.ShardCount(r.name) != 1 }
	}
}

// onSession prepares a call that changes the key of an explicit session.
func onSession(call func(context.Context, *trial, *oarlock.Session) error) func(context.Context, *trial) {
	return func(ctx context.Context, r *trial) {
		session := must(r.client.OpenSession(ctx, time.Hour))
		must(session.Put(ctx, r.key, []byte("1")))
		r.call = func(ctx context.Context) error { return call(ctx, r, session) }
		r.finish = func() error { return session.Close(ctx) }
		r.watchValue()
	}
}

// onQueue prepares a call that claims the only item of a queue, and releases it if it gets it.
func onQueue(claim func(*oarlock.Queue, context.Context) (*oarlock.QueueItem, error)) func(context.Context, *trial) {
	return func(ctx context.Context, r *trial) {
		must(r.observer.Queue(r.name).Put(ctx, nil))
		r.call = func(ctx context.Context) error {
			item, err := claim(r.client.Queue(r.name), ctx)
			if item != nil {
				r.finish = item.Release
			}
			return err
		}
	}
}

// onItem prepares a call that ends the claim of an item.
func onItem(end func(context.Context, *oarlock.QueueItem) error) func(context.Context, *trial) {
	return func(ctx context.Context, r *trial) {
		must(r.observer.Queue(r.name).Put(ctx, nil))
		item := must(r.client.Queue(r.name).Claim(ctx))
		r.finish = item.Release
		r.call = func(ctx context.Context) error { return end(ctx, item) }
		r.hasHappened = func() bool { return !must(r.observer.CheckToken(ctx, item)) }
	}
}
