package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

var errFailed = errors.New("the work has failed on request")

// stoppableHold is a hold with both of its signals.
type stoppableHold interface {
	oarlock.Hold
	Stopping() <-chan struct{}
}

func (d *driver) runRecipe(ctx context.Context, r *request) (object, error) {
	switch r.Call {
	case "lead":
		term := func(_ context.Context, lead *oarlock.Lock) error { return d.work(r, r.As, lead, nil) }
		return nil, d.client.Lead(ctx, r.Name, term, oarlock.WithMetadata(r.As))
	case "enqueue":
		options := []oarlock.ItemOption{oarlock.WithDelay(r.Delay.duration())}
		if r.Priority != nil {
			options = append(options, oarlock.WithItemPriority(uint8(*r.Priority)))
		}
		_, err := d.client.Queue(r.Queue).Put(ctx, []byte(r.Payload), options...)
		return nil, err
	case "work":
		return nil, d.workOnQueue(ctx, r)
	}

	var options []oarlock.OnceOption
	if r.Attempts != 0 {
		options = append(options, oarlock.WithRunAttempts(r.Attempts))
	}
	attempt := func(_ context.Context, run *oarlock.JobRun) error { return d.work(r, r.As, run, run.Attempt) }
	ran, err := d.client.Once(ctx, r.Name, r.Slot, attempt, options...)
	return object{"ran": ran}, err
}

func (d *driver) workOnQueue(ctx context.Context, r *request) error {
	var options []oarlock.QueueOption
	if r.Attempts != 0 {
		options = append(options, oarlock.WithAttempts(r.Attempts))
	}
	queue := d.client.Queue(r.Queue, options...)

	for ctx.Err() == nil {
		item, err := queue.Claim(ctx)
		if errors.Is(err, oarlock.ErrClosed) {
			return nil
		}
		if err == nil {
			err = d.workOnItem(ctx, r, item)
		}
		if err != nil {
			log.Print(err)
			time.Sleep(checkInterval)
		}
	}
	return ctx.Err()
}

func (d *driver) workOnItem(ctx context.Context, r *request, item *oarlock.QueueItem) error {
	defer item.Release()
	if failure := d.work(r, r.As+"/"+string(item.Payload), item, item.Attempt); failure != nil {
		_, err := item.Fail(ctx, failure.Error(), r.Pause.duration())
		return err
	}
	return item.Complete(ctx)
}

// work is the function that the README describes under "The work". attempt is nil for a shard or a term.
func (d *driver) work(r *request, name string, hold stoppableHold, attempt any) error {
	d.named.Store(name, hold)
	started := object{"notice": "started", "hold": name, "token": hold.Guard().Token}
	if attempt != nil {
		started["attempt"] = attempt
	}
	d.print(started, now())

	err := d.doRounds(r, name, hold)
	if err == nil && r.Lock != "" {
		err = d.takeAndRelease(hold.Context(context.Background()), r.Lock)
	}
	if err == nil && r.Fail {
		err = errFailed
	}

	loss := hold.Check()
	stopped := object{"notice": "stopped", "hold": name, "cause": causeOf(loss), "error": nil}
	if err != nil {
		stopped["error"] = describe(err)["error"]
	}
	d.print(stopped, now())
	return cmp.Or(err, loss)
}

func (d *driver) takeAndRelease(ctx context.Context, name string) error {
	lock, err := d.client.Lock(ctx, name)
	if err != nil {
		return err
	}
	return lock.Release()
}

// doRounds returns the error of the write, if that has ended the work.
func (d *driver) doRounds(r *request, name string, hold stoppableHold) error {
	var end time.Time
	if r.Seconds != nil {
		end = time.Now().Add(r.Seconds.duration())
	}
	stopping := hold.Stopping()

	for {
		// A loss also closes Stopping, so it must be read later.
		isStopping := isClosed(stopping)
		if isClosed(hold.Lost()) {
			d.print(object{"notice": "lost", "hold": name, "cause": causeOf(hold.Check())}, now())
			return nil
		}
		if isStopping {
			d.print(object{"notice": "stop", "hold": name}, now())
			stopping = nil
			if r.Seconds == nil {
				end = time.Now().Add(r.Linger.duration())
			}
		}

		d.reportValid(name, hold)
		if r.Key != "" {
			if _, err := d.client.Add(context.Background(), string(r.Key), 1, oarlock.WithGuard(hold)); err != nil {
				return err
			}
		}
		if !end.IsZero() && !time.Now().Before(end) {
			return nil
		}
		select {
		case <-time.After(checkInterval):
		case <-stopping:
		case <-hold.Lost():
		}
	}
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}
