package oarlock

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	drainTimeout = 30 * time.Second
	// joinPause is the time before an instance tries again to join.
	joinPause = 250 * time.Millisecond
)

type membershipName struct{ pool, instance string }

// membership is the state of one call of JoinPool.
//
// The goroutine of run joins, follows the shards, and leaves. Each shard has a shardRunner with a goroutine of its own. The
// caller of JoinPool drains, and stops the work.
type membership struct {
	membershipName
	client        *Client
	address, zone string
	work          func(context.Context, *Shard) error
	prepare       func(context.Context, string) error
	onJoin        func()

	// workCtx has the values of the caller's context, and ends when all work must stop.
	workCtx    context.Context
	cancelWork context.CancelCauseFunc
	runners    sync.WaitGroup
	// followCtx ends when all work has returned.
	followCtx  context.Context
	stopFollow context.CancelFunc
	failed     chan struct{} // closed when run cannot continue
	left       chan struct{} // closed when run has returned
	err        *Error        // may be read when failed or left is closed

	mu      sync.Mutex // taken before the session's
	session *session   // under which the instance is a member, or nil
	// isCurrent is true while the stream works. Work starts only then, because the shards may have changed during a gap.
	isCurrent  bool
	isDraining bool
	shards     map[string]*shardRunner
	changed    signal
}

func newMembership(ctx context.Context, c *Client, name membershipName, work func(context.Context, *Shard) error) *membership {
	m := &membership{
		membershipName: name,
		client:         c,
		work:           work,
		failed:         make(chan struct{}),
		left:           make(chan struct{}),
		shards:         map[string]*shardRunner{},
	}
	m.workCtx, m.cancelWork = context.WithCancelCause(context.WithoutCancel(ctx))
	m.followCtx, m.stopFollow = context.WithCancel(context.Background())
	return m
}

func (m *membership) log() *slog.Logger {
	return m.client.log().With("pool", m.pool, "instance", m.instance)
}

// run keeps the instance in the pool until all work has stopped, and then leaves. It may outlast JoinPool during an outage.
func (m *membership) run() {
	c := m.client
	var joined *session
	for m.err == nil && m.followCtx.Err() == nil {
		s, err := c.awaitSession(m.followCtx)
		if err == nil {
			err = m.join(s)
		}
		if err == nil {
			joined = s
			err = m.follow(s)
		}
		switch {
		case c.ctx.Err() != nil:
			m.err = closedError("the client")
		case m.followCtx.Err() != nil || s != nil && s.ctx.Err() != nil:
		case err == errStopStream || err.details.GetPool().GetReason() == pb.PoolRefusal_INSTANCE_IN_USE:
			c.sleep(m.followCtx, joinPause)
		case joined != nil && c.mayLogInLater(err):
			c.warnOfRetry("oarlock: cannot join the pool until the login works again", "pool", m.pool, "error", err.Message)
			c.sleep(m.followCtx, retryPause)
		default:
			m.err = err
		}
	}
	if m.err != nil {
		close(m.failed)
	}
	<-m.followCtx.Done()
	if joined != nil {
		m.leave(joined)
	}
	c.mu.Lock()
	delete(c.memberships, m.membershipName)
	c.mu.Unlock()
	close(m.left)
}

// join ends only with an outcome or with the session. A Join that arrived after the Leave would get shards that nobody serves.
func (m *membership) join(s *session) *Error {
	m.mu.Lock()
	isDraining := m.isDraining
	m.mu.Unlock()
	if isDraining {
		return errStopStream
	}
	request := &pb.JoinPoolRequest{
		Pool:     []byte(m.pool),
		Instance: []byte(m.instance),
		Session:  s.id,
		Zone:     m.zone,
		Address:  m.address,
		Options:  new(pb.WriteOptions),
	}
	response := new(pb.PoolResponse)
	err := m.client.writeUntilSettled(s.ctx, pb.Pools_Join_FullMethodName, request, request.Options, response)
	if s.endIfGone(response.GetHeader(), err) {
		return errStopStream
	}
	return err
}

// leave tries until the instance has left or its session has ended. Until then, the pool gives it shards that nobody serves.
func (m *membership) leave(s *session) {
	request := &pb.LeavePoolRequest{Pool: []byte(m.pool), Instance: []byte(m.instance), Session: s.id, Options: new(pb.WriteOptions)}
	for {
		err := m.client.writeUntilSettled(s.ctx, pb.Pools_Leave_FullMethodName, request, request.Options, new(pb.PoolResponse))
		if err == nil || s.ctx.Err() != nil || s.endIfGone(nil, err) || err.details.GetPool() != nil {
			// The pool refuses only an instance that is no longer its member.
			return
		}
		m.client.warnOfRetry("oarlock: cannot leave the pool; trying again", "pool", m.pool, "instance", m.instance, "error", err.Message)
		m.client.sleep(s.ctx, retryPause)
	}
}

// follow passes the states of the shards to their runners, until the instance is no longer a member under the session.
func (m *membership) follow(s *session) *Error {
	ctx, cancel := context.WithCancel(m.followCtx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	m.mu.Lock()
	m.session = s
	m.mu.Unlock()
	if m.onJoin != nil && ctx.Err() == nil {
		m.onJoin()
	}

	err := stream[pb.ShardStates]{
		method:  pb.Pools_FollowMember_FullMethodName,
		silence: heartbeatSilence,
		urgent:  true,
		admit:   s.epoch.admitOnly,
		request: func() proto.Message {
			return &pb.FollowMemberRequest{Pool: []byte(m.pool), Instance: []byte(m.instance), Session: s.id}
		},
		handle: func(message *pb.ShardStates) *Error {
			if s.endIfGone(message.GetHeader(), nil) {
				return errStopStream
			}
			m.apply(message)
			if !message.GetIsMember() {
				return errStopStream
			}
			return nil
		},
		broken: func(*Error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.isCurrent = false
		},
	}.follow(ctx, m.client)
	s.endIfGone(nil, err)

	cause := CauseUnobserved
	if m.client.ctx.Err() != nil {
		cause = CauseClosed
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.session = nil
	for _, r := range m.shards {
		r.loseLocked(cause)
	}
	m.changed.notify()
	return err
}

func (m *membership) apply(message *pb.ShardStates) {
	m.mu.Lock()
	defer m.mu.Unlock()
	present := make(map[string]bool, len(message.GetShards()))
	for _, report := range message.GetShards() {
		name := string(report.GetShard())
		present[name] = true
		r := m.shards[name]
		if r == nil {
			if m.workCtx.Err() != nil {
				continue
			}
			r = &shardRunner{membership: m, name: name, wake: make(chan struct{}, 1)}
			m.shards[name] = r
			m.runners.Go(r.run)
		}
		switch state := report.GetState().(type) {
		case *pb.ShardState_Preparing:
			r.prepareLocked()
		case *pb.ShardState_OwnedEpoch:
			r.ownLocked(state.OwnedEpoch)
		case *pb.ShardState_DrainingEpoch:
			r.drainLocked(state.DrainingEpoch)
		case *pb.ShardState_Lost:
			r.loseLocked(shardLossCause(state.Lost))
		}
	}
	if !message.GetWhole() {
		return
	}
	m.isCurrent = true
	for name, r := range m.shards {
		if !present[name] {
			r.loseLocked(CauseUnobserved)
		}
		r.wakeUp()
	}
	m.changed.notify()
}

func shardLossCause(loss pb.PoolEvent_Loss) string {
	if loss == pb.PoolEvent_MOVED {
		return CauseReleased
	}
	return strings.ToLower(loss.String())
}

// drain asks the pool to move the shards away, and waits for that if another instance can take them.
func (m *membership) drain() {
	m.mu.Lock()
	m.isDraining = true
	s := m.session
	m.mu.Unlock()
	if s == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, drainTimeout)
	defer cancel()
	defer context.AfterFunc(m.client.handOverCtx, cancel)()

	if err := m.depart(ctx, s); err != nil && ctx.Err() == nil {
		m.log().Warn("oarlock: leaving the pool without a hand-over", "error", err.Message)
	}
}

// depart returns when the instance has no shards left, or no other instance can take them.
func (m *membership) depart(ctx context.Context, s *session) *Error {
	if needsFallback, err := m.client.needsFallback(ctx); err != nil {
		return err
	} else if needsFallback {
		return m.departBySettingState(ctx)
	}

	for {
		request := &pb.DepartPoolRequest{Pool: []byte(m.pool), Instance: []byte(m.instance), Session: s.id, Options: new(pb.WriteOptions)}
		response := new(pb.DepartPoolResponse)
		poll := newLongPoll(pb.Departures_Depart_FullMethodName, request, &request.WaitMs, response)
		poll.write = request.Options
		poll.epoch = s.epoch
		poll.deadline = m.client.callDeadline().Add(longPollMs * time.Millisecond)
		if err := m.client.invokeWrite(ctx, poll, response); err != nil || response.GetFinished() {
			return err
		}
	}
}

// stopWork ends all work, waits for it, and then lets run leave the pool.
func (m *membership) stopWork() {
	m.mu.Lock()
	m.cancelWork(errShardMoves)
	m.mu.Unlock()
	m.runners.Wait()
	m.stopFollow()
}
