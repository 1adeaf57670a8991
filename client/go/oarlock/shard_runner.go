package oarlock

import (
	"context"
	"errors"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// errShardMoves is the cause with which the context of work ends while the shard is still owned.
var errShardMoves = errors.New("oarlock: the shard moves, or the instance leaves the pool")

// shardRunner does everything for one shard in one goroutine, so that work and preparations never overlap, not even
// across sessions. The mutex of the membership protects its state.
type shardRunner struct {
	*membership
	name string
	wake chan struct{}

	// The state that the stream has reported.
	isPreparing bool
	owesReady   bool
	epoch       uint64 // zero unless the shard is owned
	mustRelease bool   // stays true for the epoch, even if the move is cancelled
	isReleased  bool

	// The step under way.
	stopStep context.CancelCauseFunc
	hold     *hold
}

func (r *shardRunner) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *shardRunner) prepareLocked() {
	if !r.isPreparing {
		r.loseLocked(CauseUnobserved)
	}
	r.isPreparing = true
	r.owesReady = true
	r.wakeUp()
}

func (r *shardRunner) ownLocked(epoch uint64) {
	if r.epoch != epoch {
		r.loseLocked(CauseUnobserved)
		r.epoch = epoch
	}
}

func (r *shardRunner) drainLocked(epoch uint64) {
	r.ownLocked(epoch)
	if r.mustRelease {
		return
	}
	r.mustRelease = true
	if r.stopStep != nil {
		r.stopStep(errShardMoves)
	}
	r.wakeUp()
}

// loseLocked forgets the ownership or the preparation, and stops the step under way.
func (r *shardRunner) loseLocked(cause string) {
	r.endHoldLocked(cause)
	if r.stopStep != nil {
		r.stopStep(nil)
	}
	r.isPreparing = false
	r.owesReady = false
	r.epoch = 0
	r.mustRelease = false
	r.isReleased = false
	r.wakeUp()
}

func (r *shardRunner) endHoldLocked(cause string) {
	if h := r.hold; h != nil {
		h.session.mu.Lock()
		h.loseLocked(cause)
		h.session.mu.Unlock()
		r.hold = nil
	}
}

// run executes one step after another, until the instance has nothing to do with the shard.
func (r *shardRunner) run() {
	for {
		r.mu.Lock()
		if r.workCtx.Err() != nil || r.epoch == 0 && !r.isPreparing {
			delete(r.shards, r.name)
			r.changed.notify()
			r.mu.Unlock()
			return
		}
		ctx, stop := context.WithCancelCause(r.workCtx)
		r.stopStep = stop
		step := r.nextStepLocked(ctx)
		r.mu.Unlock()
		step(ctx)
		stop(nil)
	}
}

// nextStepLocked returns the step that is to run with stepCtx.
func (r *shardRunner) nextStepLocked(stepCtx context.Context) func(context.Context) {
	s := r.session
	epoch := r.epoch
	var becameValid <-chan struct{}
	switch {
	case r.owesReady:
		return func(ctx context.Context) { r.getReady(ctx, s) }
	case r.mustRelease && !r.isReleased:
		return func(ctx context.Context) { r.release(ctx, s, epoch) }
	case epoch != 0 && !r.mustRelease && r.isCurrent:
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.checkValidityLocked() {
			shard := &Shard{s.newHoldLocked(stepCtx, Guard{Kind: GuardShard, Name: r.pool, Shard: r.name, Token: epoch})}
			r.hold = shard.hold
			return func(ctx context.Context) { r.runWork(ctx, shard) }
		}
		becameValid = s.becameValid.wait()
	}
	return func(ctx context.Context) {
		select {
		case <-r.wake:
		case <-becameValid:
		case <-ctx.Done():
		}
	}
}

func (r *shardRunner) runWork(ctx context.Context, shard *Shard) {
	workCtx := shard.Context(ctx)
	err := r.work(workCtx, shard)
	wasStopped := workCtx.Err() != nil
	hasFailed := isFailure(workCtx, err)
	r.mu.Lock()
	r.endHoldLocked(CauseReleased)
	r.mu.Unlock()
	if hasFailed {
		r.log().Warn("oarlock: the work on a shard has failed", "shard", r.name, "error", err)
	}
	if !wasStopped {
		r.client.sleep(ctx, retryPause)
	}
}

// isFailure reports whether the program's work has returned an error other than the end of its context.
func isFailure(ctx context.Context, err error) bool {
	if err == nil {
		return false
	}
	if ctx.Err() == nil {
		return true
	}
	return !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx)) && !errors.Is(err, ErrClosed)
}

func (r *shardRunner) getReady(ctx context.Context, s *session) {
	if r.prepare != nil {
		if err := r.prepare(ctx, r.name); err != nil {
			r.pauseAfter(ctx, "oarlock: the preparation of a shard has failed", err)
			return
		}
	}
	r.mu.Lock()
	isNeeded := ctx.Err() == nil
	if isNeeded {
		// A report from now on asks for another Ready.
		r.owesReady = false
	}
	r.mu.Unlock()
	for isNeeded {
		request := &pb.ShardsReadyRequest{
			Pool:     []byte(r.pool),
			Instance: []byte(r.instance),
			Session:  s.id,
			Shards:   [][]byte{[]byte(r.name)},
			Options:  new(pb.WriteOptions),
		}
		err := s.write(ctx, pb.Pools_Ready_FullMethodName, request, request.Options, new(pb.PoolResponse))
		isNeeded = r.mustRepeat(ctx, s, err)
	}
}

// release hands the shard over. The work has returned.
func (r *shardRunner) release(ctx context.Context, s *session, epoch uint64) {
	request := &pb.ReleaseShardsRequest{
		Pool:     []byte(r.pool),
		Instance: []byte(r.instance),
		Session:  s.id,
		Shards:   []*pb.OwnedShard{{Shard: []byte(r.name), Epoch: epoch}},
		Options:  new(pb.WriteOptions),
	}
	err := s.write(ctx, pb.Pools_Release_FullMethodName, request, request.Options, new(pb.PoolResponse))
	if r.mustRepeat(ctx, s, err) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.epoch == epoch && ctx.Err() == nil {
		r.isReleased = true
	}
}

// mustRepeat reports whether a Ready or Release is still owed. If the pool refuses it, the stream reports what has changed.
func (r *shardRunner) mustRepeat(ctx context.Context, s *session, err *Error) bool {
	if err == nil || ctx.Err() != nil || err.details.GetPool() != nil || s.endIfGone(nil, err) || r.client.ctx.Err() != nil {
		return false
	}
	r.pauseAfter(ctx, "oarlock: cannot hand a shard over; trying again", err)
	return true
}

func (r *shardRunner) pauseAfter(ctx context.Context, message string, err error) {
	if ctx.Err() == nil {
		r.client.warnOfRetry(message, "pool", r.pool, "instance", r.instance, "shard", r.name, "error", err)
		r.client.sleep(ctx, retryPause)
	}
}
