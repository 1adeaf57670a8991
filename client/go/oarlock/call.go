package oarlock

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	firstAttemptTimeout = time.Second
	maxAttemptTimeout   = time.Minute
	// backgroundExtraTime lets a call for which nobody waits stay with a busy member, instead of causing a failover.
	backgroundExtraTime = heartbeatSilence - firstAttemptTimeout
	// minRetryTime is the least time that must be left for another attempt. One that is cut short would only turn a
	// certain failure into an unknown outcome.
	minRetryTime = 100 * time.Millisecond
	// pausedRetry is the time between attempts during the pause after a failover or a recovery, which an operator may end early.
	pausedRetry = 250 * time.Millisecond
	// maxRetryingCalls limits the calls that are being repeated, and maxAcquiringCalls the requests for locks that have no
	// response yet. Further calls wait in the client. Otherwise a thousand goroutines would send copies faster than a slow
	// cluster can answer them.
	maxRetryingCalls  = 32
	maxAcquiringCalls = 64
	// longPollMs is the longest time for which a member keeps a call that waits for news.
	longPollMs = 5000
)

// call is a unary request with the state of its attempts.
type call struct {
	method   string
	request  proto.Message
	response proto.Message
	// deadline is the time at which the call gives up. Without one it continues through outages.
	deadline time.Time
	// read or write points to the options inside the request, if it has some.
	read  *pb.ReadOptions
	write *pb.WriteOptions

	control   bool          // use the control connection
	anonymous bool          // send no login token
	closing   bool          // continue while the client closes
	hasEffect bool          // the call changes something, although it has no options of a write
	extraTime time.Duration // added to each attempt, for a member that waits on purpose or for a large request
	// waitMs, if set, points to the time inside the request for which the member waits for news.
	waitMs *uint32

	// detectsReuse asks the member whether the idempotency key belongs to another write.
	detectsReuse bool
	// responseMetadata, if set, gets the metadata of the response.
	responseMetadata *metadata.MD

	// outlastsPause restarts the deadline at each refusal because of a pause. The context still limits the call.
	outlastsPause bool

	// epoch, if set, is the only one in which the call may be sent. answeredIn is the one in which it has succeeded.
	epoch, answeredIn *clusterEpoch
	// holdEpoch, if set, is the epoch of the earliest hold that guards the write.
	holdEpoch *clusterEpoch

	// undecided is true once an attempt of a write has got no answer, or the answer "unknown".
	undecided bool
}

// retryState has the state that the attempts of a call or stream share.
type retryState struct {
	logins      int
	busyPause   time.Duration
	oldReleases map[endpointAddress]bool
}

func (c *Client) callDeadline() time.Time { return time.Now().Add(c.config.Timeout) }

// read makes a call that changes nothing. options must be part of the request.
func (c *Client) read(ctx context.Context, method string, request proto.Message, options *pb.ReadOptions, response proto.Message) *Error {
	return c.invoke(ctx, &call{method: method, request: request, response: response, read: options, deadline: c.callDeadline()})
}

// newLongPoll returns a call that waits for news, and continues through outages. waitMs must be part of the request.
func newLongPoll(method string, request proto.Message, waitMs *uint32, response proto.Message) *call {
	*waitMs = longPollMs
	extraTime := longPollMs*time.Millisecond + backgroundExtraTime
	return &call{method: method, request: request, response: response, waitMs: waitMs, extraTime: extraTime}
}

// invoke repeats a call until it has an outcome, its deadline passes, or it is interrupted.
func (c *Client) invoke(ctx context.Context, call *call) *Error {
	start := time.Now()
	err := call.finalError(c.attemptUntilOutcome(ctx, call))
	if response, ok := call.response.(responseWithHeader); ok && err == nil {
		c.members.noteHeader(response.GetHeader())
		// The time in the response to a read saves the client's first write a call.
		if logTime := response.GetHeader().GetLogTimeMs(); logTime != 0 {
			call.answeredIn.logTime.setFirst(logTime)
		}
	}
	if call.waitMs == nil {
		c.hooks.callEnded(ctx, call.method, start, err)
	}
	return err
}

// finalError returns the error that tells the truth about all attempts. err is that of the last one.
func (call *call) finalError(err *Error) *Error {
	switch {
	case err == nil:
		return nil
	case call.undecided && !err.stored():
		// An earlier attempt may have been executed, whatever the last one says.
		return err.asUnknown()
	case !call.undecided && call.write == nil && err.Kind == ErrUnknown:
		// A read has no effect that could be unknown.
		return &Error{Kind: ErrNotProposed, Code: err.Code, Message: err.Message, details: err.details}
	}
	return err
}

func (c *Client) attemptUntilOutcome(ctx context.Context, call *call) *Error {
	var retries retryState
	var last *Error
	// Logins and the end of the session must not wait for the calls that depend on them.
	needsSlot := !call.control
	for limit := firstAttemptTimeout; ; limit = min(2*limit, maxAttemptTimeout) {
		if err := c.callInterruption(ctx, call, last); err != nil {
			return err
		}
		l, err := c.linkFor(ctx, call, last)
		begun := time.Now()
		var token *loginToken
		if !call.anonymous {
			token = c.login.current()
		}
		if err == nil {
			timeout := limit + call.extraTime
			if !call.deadline.IsZero() {
				timeout = min(timeout, call.deadline.Sub(begun))
			}
			c.setWriteDeadline(call)
			err = call.attempt(ctx, l, token, timeout)
			c.members.done(l)
			if err == nil {
				call.answeredIn = l.epoch
				return nil
			}
		}
		if err.deadlinePassed() {
			l.epoch.logTime.set(err.details.GetLogTimeMs())
			if call.undecided {
				// The deadline must not move, so every further attempt would be refused, too.
				return err
			}
		}
		if interrupted := c.callInterruption(ctx, call, last); interrupted != nil && err.details == nil {
			if l != nil && call.waitMs == nil && ctx.Err() == context.DeadlineExceeded && l.noteGivenUp(begun) {
				c.failOver(ctx, l, err, call.deadline)
			}
			return interrupted
		}
		if call.waitMs != nil {
			// A repetition must not keep its slot while it waits for news.
			*call.waitMs = 1
			call.extraTime = backgroundExtraTime
		}
		if last = c.prepareRetry(ctx, &retries, l, token, err, call.deadline); last == nil {
			continue
		}
		if !last.temporary() {
			return last
		}
		c.backOffLogin(ctx, call, &retries, last)
		if last.paused() {
			limit /= 2 // The member has answered, so the next attempt needs no more time.
			if call.outlastsPause {
				call.deadline = c.callDeadline()
				continue
			}
		}
		if needsSlot && c.takeSlot(ctx, c.retrying, call.deadline) {
			needsSlot = false
			defer func() { <-c.retrying }()
		}
		if needsSlot || !call.deadline.IsZero() && time.Until(call.deadline) < minRetryTime {
			return cmp.Or(c.callInterruption(ctx, call, last), last)
		}
	}
}

// linkFor returns the link for the next attempt, which the caller must pass to memberSet.done. last is the call's latest failure.
func (c *Client) linkFor(ctx context.Context, call *call, last *Error) (*link, *Error) {
	if err := c.checkTestIsolation(); err != nil {
		return nil, err
	}
	stop := c.ctx.Done()
	if call.closing {
		stop = nil
	}
	l, err := c.connector.use(ctx, call.deadline, stop)
	if err != nil {
		return nil, err
	}
	c.startDiscovery()

	hasDeadline := !call.deadline.IsZero()
	switch {
	case ctx.Err() != nil:
		// The context may be that of a session, which has ended because the link goes to another cluster.
		err = contextError(ctx, last)
	case call.epoch != nil && call.epoch != l.epoch:
		err = newEpochError()
	case hasDeadline && last != nil && time.Until(call.deadline) < minRetryTime/2:
		err = &Error{Kind: ErrNotProposed, Code: last.Code, Message: last.Message}
	case hasDeadline && time.Until(call.deadline) <= 0:
		err = newError(ErrNotProposed, "the timeout has passed before the request could be sent")
	default:
		return l, nil
	}
	c.members.done(l)
	return nil, err
}

// takeSlot waits for room in a semaphore. It reports false if the context, the client or the deadline, if any, ends first.
func (c *Client) takeSlot(ctx context.Context, slots chan<- struct{}, deadline time.Time) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}
	var timeout <-chan time.Time
	if !deadline.IsZero() {
		timeout = time.After(time.Until(deadline))
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-timeout:
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	return false
}

func (c *Client) callInterruption(ctx context.Context, call *call, last *Error) *Error {
	if call.closing {
		return contextError(ctx, last)
	}
	return c.interruption(ctx, last)
}

// prepareRetry logs in or fails over after an error on the link l, which is nil if there was none. It returns nil after
// a login, and otherwise the error that counts. The caller may try again if that is temporary.
func (c *Client) prepareRetry(ctx context.Context, retries *retryState, l *link, token *loginToken, err *Error, deadline time.Time) *Error {
	if err.details.GetNeedsLogin() && retries.logins < maxLogins {
		// Without a token, the repetition is the login: the member takes the user from the client certificate again.
		if token != nil {
			if failed := c.login.renew(ctx, token, deadline); failed != nil {
				return failed
			}
		}
		retries.logins++
		return nil
	}
	if err.oldRelease {
		if retries.oldReleases == nil {
			retries.oldReleases = map[endpointAddress]bool{}
		}
		retries.oldReleases[l.member.endpointAddress] = true
		if len(retries.oldReleases) >= c.members.count() {
			return newError(ErrInvalid, "no member knows this call; this client needs Oarlock 0.4 or later")
		}
	}
	if !err.temporary() {
		return err
	}
	if err.paused() {
		c.pausedAt.Store(int64(time.Since(processStart)))
		wait := pausedRetry
		if !deadline.IsZero() {
			wait = min(wait, time.Until(deadline))
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
		return err
	}
	// This short wait spreads the repetitions of calls that have failed together.
	select {
	case <-time.After(25*time.Millisecond + rand.N(50*time.Millisecond)):
	case <-ctx.Done():
	}
	if l != nil && !err.deadlinePassed() {
		c.failOver(ctx, l, err, deadline)
	}
	return err
}

// attempt sends the request once.
func (call *call) attempt(ctx context.Context, l *link, token *loginToken, timeout time.Duration) *Error {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= timeout {
		timeout = time.Until(deadline)
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if call.waitMs != nil {
		// A long poll moves with the streams, because the member that the client leaves may be frozen.
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(l.ctx, cancel)()
	}
	// The member gives up a little earlier, so that it can still say whether anything was done.
	memberTimeout := uint32(max(timeout.Milliseconds()*9/10, 1))
	if call.read != nil {
		call.read.TimeoutMs = memberTimeout
	}
	if call.write != nil {
		call.write.TimeoutMs = memberTimeout
	}
	conn := l.calls
	if call.control {
		conn = l.control
	}

	var result struct {
		trailer metadata.MD
		peer    peer.Peer
	}
	options := []grpc.CallOption{grpc.Trailer(&result.trailer), grpc.Peer(&result.peer)}
	if call.responseMetadata != nil {
		options = append(options, grpc.Header(call.responseMetadata))
	}
	outgoing := l.attach(ctx, token)
	if call.detectsReuse {
		outgoing = metadata.AppendToOutgoingContext(outgoing, "oarlock-detect-reuse", "true")
	}

	failure := conn.Invoke(outgoing, call.method, call.request, call.response, options...)
	if failure == nil {
		if call.worksWithoutLeader() {
			// If this counted as a success, a member that is cut off would restart the rotation each time it is tried.
			l.noteAnswer()
		} else {
			l.noteSuccess()
		}
		return nil
	}
	if deadline, _ := ctx.Deadline(); !time.Now().Before(deadline) {
		// gRPC can notice a deadline before the context does. The caller must be able to tell whose deadline it was.
		<-ctx.Done()
	}
	if result.peer.Addr == nil {
		// gRPC names the peer of every request that it has put on a connection.
		return connectError(failure, l.member)
	}
	err := retryAtLaggingMember(call.method, errorFromStatus(failure, result.trailer, l.member))
	if isAnswerOfOldMember(call.method, err) {
		return nil
	}
	if err.details != nil {
		l.noteAnswer()
	}
	if (call.write != nil || call.hasEffect) && err.Kind == ErrUnknown {
		call.undecided = true
	}
	return err
}

func (call *call) worksWithoutLeader() bool {
	if read, ok := call.request.(interface{ GetOptions() *pb.ReadOptions }); ok {
		return read.GetOptions().GetConsistency() != pb.Consistency_LINEARIZABLE
	}
	return call.method == pb.Identity_Identify_FullMethodName || call.method == pb.Sites_Status_FullMethodName ||
		call.method == pb.Features_Get_FullMethodName
}
