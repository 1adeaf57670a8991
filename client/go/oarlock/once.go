package oarlock

import (
	"context"
	"errors"
	"strings"
	"time"
	"unicode/utf8"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// runsPrefix begins the names of the locks and records of all runs.
const runsPrefix = "/oarlock/once/"

// JobRun is an attempt at a run of [Client.Once]. It implements [Hold].
type JobRun struct {
	*hold
	// Attempt counts the attempts of all processes, from 1.
	Attempt int
}

var _ Hold = (*JobRun)(nil)

// OnceOption is an option of [Client.Once]. Every [LockOption] is one, too, and applies to the lock of the run.
type OnceOption interface{ applyToRun(*runSettings) }

type runSettings struct {
	run  *pb.JobRun
	lock []LockOption
}

type onceOption func(*pb.JobRun)

func (o onceOption) applyToRun(s *runSettings) { o(s.run) }
func (o LockOption) applyToRun(s *runSettings) { s.lock = append(s.lock, o) }

// WithRunAttempts limits the attempts of all processes together. With 1, a run is never repeated. The default is no limit.
func WithRunAttempts(attempts int) OnceOption {
	return onceOption(func(run *pb.JobRun) { run.Attempts = attemptLimit(attempts) })
}

// WithKeep sets the time for which the cluster remembers the run. Afterwards it can happen again. The default is 90 days.
func WithKeep(keep time.Duration) OnceOption {
	return onceOption(func(run *pb.JobRun) { run.KeepMs = wholeMilliseconds(keep) })
}

// WithExpectEvery makes "oarlock doctor" report the job if none of its runs succeeds for this long.
func WithExpectEvery(period time.Duration) OnceOption {
	return onceOption(func(run *pb.JobRun) { run.ExpectEveryMs = wholeMilliseconds(period) })
}

// Once runs a job in one of the processes that call it with the same slot, and reports whether this call has run work. The slot
// names the run, such as "2027-01-04"; derive it from the scheduled time, not from the moment of the call. The run is the same as
// that of "oarlock once JOB/SLOT".
//
// Once waits through outages, and while another process runs the slot. It returns false and nil if the run is done. Otherwise it
// makes one attempt, and returns the error of work. After an error or a crash, the next call makes the next attempt, or fails with
// [ErrExhausted]. If work has succeeded but that may not be recorded, Once returns true and an error.
//
// The context of work ends with ctx, or when the run's lock may be lost. [Client.Shutdown] does not end it, and waits for work. Long
// work should watch the run's Stopping channel, and return an error unless it is complete.
func (c *Client) Once(ctx context.Context, job, slot string, work func(context.Context, *JobRun) error, opts ...OnceOption) (ran bool, err error) {
	settings := runSettings{run: &pb.JobRun{Name: job + "/" + slot}}
	for _, option := range opts {
		option.applyToRun(&settings)
	}
	switch run := settings.run; {
	case work == nil:
		return false, newError(ErrInvalid, "Once needs a function for the work")
	case job == "" || strings.HasSuffix(run.Name, "/") || !utf8.ValidString(run.Name):
		return false, newError(ErrInvalid, "the run %q needs a job and a slot in UTF-8, without a slash at the end", run.Name)
	case run.KeepMs == 1 || run.ExpectEveryMs == 1:
		return false, newError(ErrInvalid, "a time of the run %q is too short; it needs a unit, as in 24*time.Hour", run.Name)
	case c.workCtx.Err() != nil || !c.workCalls.add():
		return false, closedError("the client")
	}
	defer c.workCalls.done()

	attempt, err := c.awaitAttempt(ctx, settings)
	if attempt == nil {
		return false, err
	}
	return true, attempt.execute(ctx, work)
}

// runAttempt is an attempt whose lock the client holds.
type runAttempt struct {
	lock    *Lock
	run     *pb.JobRun
	records runRecords
	number  int
}

// runRecords makes the calls of the service Jobs.
type runRecords interface {
	begin(ctx context.Context, request *pb.BeginJobRequest) (*pb.BeginJobResponse, *Error)
	end(ctx context.Context, request *pb.EndJobRequest) *Error
}

// awaitAttempt returns an attempt that has begun, or nil if the run is done or there is an error.
func (c *Client) awaitAttempt(ctx context.Context, settings runSettings) (*runAttempt, error) {
	waiting, cancel := c.untilShutdown(ctx)
	defer cancel()
	if c.isRunDone(waiting, settings.run.GetName()) {
		return nil, nil
	}

	for {
		lock, err := c.Lock(waiting, runsPrefix+settings.run.GetName(), settings.lock...)
		if err != nil {
			return nil, err
		}
		attempt := &runAttempt{lock: lock, run: settings.run, records: c.runRecordsIn(waiting, lock.session.epoch)}
		attempt.run.Token = lock.guard.Token

		// An interruption would use up the attempt without the work, so only the loss of the lock ends this call.
		begun, failure := attempt.records.begin(lock.Context(context.WithoutCancel(ctx)), &pb.BeginJobRequest{Run: attempt.run})
		if failure == nil && begun.GetDecision() == pb.BeginJobResponse_RUN {
			attempt.number = int(begun.GetAttempt())
			return attempt, nil
		}
		isLost := failure != nil && (lock.Check() != nil || failure.Code == codeFenced)
		lock.Release() // continues in the background after an error

		switch {
		case isLost:
		case failure != nil:
			return nil, failure
		case begun.GetDecision() == pb.BeginJobResponse_DONE:
			return nil, nil
		default:
			return nil, rejection(codeExhausted, "the run %q has not succeeded in %d attempts; to run it again, delete the key %s",
				attempt.run.GetName(), begun.GetAttempt(), lock.Name())
		}
	}
}

// isRunDone spares late callers the lock. After an error it returns false, and the call for the lock fails or waits.
func (c *Client) isRunDone(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	response, err := c.runRecordsIn(ctx, c.epoch.Load()).begin(ctx, &pb.BeginJobRequest{Run: &pb.JobRun{Name: name}})
	return err == nil && response.GetDecision() == pb.BeginJobResponse_DONE
}

// execute runs the work, records its result, and releases the lock, also after a panic.
func (a *runAttempt) execute(ctx context.Context, work func(context.Context, *JobRun) error) (err error) {
	result := pb.EndJobRequest_FAILED
	defer func() {
		if failure := a.finish(ctx, result); failure != nil {
			err = errors.Join(err, failure)
		}
	}()

	err = work(a.lock.Context(ctx), &JobRun{hold: a.lock.hold, Attempt: a.number})
	if err == nil {
		result = pb.EndJobRequest_DONE
	} else if ctx.Err() != nil || isClosed(a.lock.Stopping()) {
		result = pb.EndJobRequest_INTERRUPTED
	}
	return err
}

// finish records the result, and then releases the lock. It continues in the background until the session ends, because the run
// would otherwise happen again. The caller waits until its context has ended, and then for the client's timeout.
func (a *runAttempt) finish(ctx context.Context, result pb.EndJobRequest_Result) *Error {
	s := a.lock.session
	c := s.client
	recorded := make(chan *Error, 1)
	c.spawnOrRun(func() {
		request := &pb.EndJobRequest{Run: a.run, Result: result}
		err := a.records.end(s.ctx, request)
		for err != nil && c.mayLogInLater(err) && c.sleep(s.ctx, retryPause) {
			err = a.records.end(s.ctx, request)
		}
		a.lock.Release()
		recorded <- err
	})

	select {
	case err := <-recorded:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-recorded:
		return err
	case <-time.After(c.config.Timeout):
		return newError(ErrUnknown, "the result of the run %q is not recorded yet; the client keeps trying", a.run.GetName())
	}
}

// serverRunRecords is the runRecords from level 6 on. Its calls continue through outages, and are safe to repeat.
type serverRunRecords struct {
	client *Client
	epoch  *clusterEpoch
}

func (c *Client) runRecordsIn(ctx context.Context, epoch *clusterEpoch) runRecords {
	// The fallback works at every level, so an error need not end the call.
	if needsFallback, err := c.needsFallback(ctx); needsFallback || err != nil {
		return &keyRunRecords{client: c, epoch: epoch}
	}
	return serverRunRecords{client: c, epoch: epoch}
}

func (r serverRunRecords) begin(ctx context.Context, request *pb.BeginJobRequest) (*pb.BeginJobResponse, *Error) {
	response := new(pb.BeginJobResponse)
	begin := &call{method: pb.Jobs_Begin_FullMethodName, request: request, response: response, hasEffect: true, epoch: r.epoch}
	return response, r.client.invoke(ctx, begin)
}

func (r serverRunRecords) end(ctx context.Context, request *pb.EndJobRequest) *Error {
	end := &call{method: pb.Jobs_End_FullMethodName, request: request, response: new(pb.EndJobResponse), hasEffect: true, epoch: r.epoch}
	return r.client.invoke(ctx, end)
}
