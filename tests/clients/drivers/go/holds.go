package main

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

const (
	checkInterval = 50 * time.Millisecond
	maxViewAge    = 15 * time.Second
)

type heldLock struct {
	*oarlock.Lock
	releasing atomic.Bool
}

func (d *driver) acquire(ctx context.Context, r *request) (object, error) {
	options := []oarlock.LockOption{oarlock.WithLockDelay(r.LockDelay.duration())}
	if r.Priority != nil {
		options = append(options, oarlock.WithPriority(*r.Priority))
	}
	if r.Wait != nil {
		options = append(options, oarlock.WithWait(r.Wait.duration()))
	}
	if r.Preempt {
		options = append(options, oarlock.WithPreempt())
	}
	var lock *oarlock.Lock
	var err error
	switch r.Call {
	case "lock":
		lock, err = d.client.Lock(ctx, r.Name, options...)
	case "read_lock":
		lock, err = d.client.ReadLock(ctx, r.Name, options...)
	case "write_lock":
		lock, err = d.client.WriteLock(ctx, r.Name, options...)
	case "semaphore":
		lock, err = d.client.Semaphore(ctx, r.Name, r.Capacity, r.Weight, options...)
	case "campaign":
		lock, err = d.client.Campaign(ctx, r.Name, string(r.Value), options...)
	}
	if err != nil {
		return nil, err
	}
	d.named.Store(r.As, &heldLock{Lock: lock})
	return object{"token": lock.Guard().Token}, nil
}

// monitor prints the notices of a lock until its release begins.
func (d *driver) monitor(r *request, lock *heldLock) {
	name := r.As
	ctx := lock.Context(context.Background())
	context.AfterFunc(ctx, func() {
		d.print(object{"notice": "lost", "hold": name, "cause": causeOf(context.Cause(ctx))}, now())
	})
	go func() {
		<-lock.Stopping()
		if ctx.Err() == nil {
			d.print(object{"notice": "stop", "hold": name}, now())
		}
	}()
	for !r.Unchecked && !lock.releasing.Load() {
		d.reportValid(name, lock)
		time.Sleep(checkInterval)
	}
}

func (d *driver) reportValid(name string, hold oarlock.Hold) {
	before := now()
	if hold.Check() == nil {
		d.print(object{"notice": "valid", "hold": name}, before)
	}
}

func causeOf(err error) any {
	var failure *oarlock.Error
	if errors.As(err, &failure) {
		return failure.Cause
	}
	return nil
}

func (d *driver) useHold(ctx context.Context, r *request) (object, error) {
	hold, err := find[oarlock.Hold](d, r.Hold)
	if err != nil {
		return nil, err
	}
	switch r.Call {
	case "check":
		return nil, hold.Check()
	case "check_token":
		current, err := d.client.CheckToken(ctx, hold)
		return object{"valid": current}, err
	}
	lock, err := find[*heldLock](d, r.Hold)
	if err != nil {
		return nil, err
	}
	if r.Call == "proclaim" {
		return nil, lock.Proclaim(ctx, string(r.Value))
	}
	lock.releasing.Store(true)
	return nil, lock.Release()
}

func describeLeader(leader oarlock.Leader) object {
	if leader.Vacant() {
		return object{"value": nil}
	}
	return object{"value": text(leader.Value)}
}

// poolMember is a call of JoinPool that runs until Close.
type poolMember struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

func (m *poolMember) Close() error {
	m.cancel()
	<-m.done
	return m.err
}

func (d *driver) joinPool(r *request) *poolMember {
	var options []oarlock.PoolOption
	if r.Prepare {
		options = append(options, oarlock.WithPrepare(func(_ context.Context, shard string) error {
			d.print(object{"notice": "prepared", "hold": r.As + "/" + shard}, now())
			return nil
		}))
	}
	work := func(_ context.Context, shard *oarlock.Shard) error {
		d.work(r, r.As+"/"+shard.Name(), shard, nil)
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	member := &poolMember{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(member.done)
		member.err = d.client.JoinPool(ctx, r.Pool, r.Instance, work, options...)
	}()
	return member
}
