package oarlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// heartbeatSilence is the silence after which a stream with heartbeats moves to another member.
	heartbeatSilence = 5 * time.Second
	routeSilence     = 15 * time.Second
	// maxOpeningStreams limits the streams that wait for their first message. Thousands that resume at once would delay
	// each other, and all calls, until the member seems to be silent.
	maxOpeningStreams = 16
	// retryPause is the time between repetitions of background work that has failed for a lasting reason.
	retryPause = time.Second
)

// errStopStream is returned by a handler that wants no further messages.
var errStopStream = newError(ErrInvalid, "the stream was stopped")

// stream describes a stream of messages of type T, which continues at another member when it breaks.
type stream[T any] struct {
	method  string
	silence time.Duration
	// urgent is true for a stream on which holds depend. It does not wait for its turn to open.
	urgent bool
	// admit, if set, is called before the stream opens at a member. An error ends the stream.
	admit func(*clusterEpoch) *Error
	// request returns the request for the next member.
	request func() proto.Message
	// handle processes a message. The next one is read only when it has returned.
	handle func(*T) *Error
	// broken, if set, is called when the stream has ended at one member.
	broken func(*Error)
}

// streamRun has the state of a stream that outlasts its members.
type streamRun struct {
	retries retryState
	// last is the latest failure since the last message.
	last      *Error
	hasWorked bool
	// endTurn lets the next stream open. It may be called more than once.
	endTurn func()
	// silenceLimit is the silence after which the stream is opened again although other streams of its link work.
	silenceLimit time.Duration
}

// errStreamStalled ends a stream that is silent while its member serves others.
var errStreamStalled = newError(ErrNotProposed, "the member has not served the stream in time")

// follow runs the stream until an error that no other member would cure. It never returns nil.
func (s stream[T]) follow(ctx context.Context, c *Client) *Error {
	run := streamRun{silenceLimit: s.silence}
	for {
		if err := c.interruption(ctx, run.last); err != nil {
			return err
		}
		err := s.followOnce(ctx, c, &run)
		switch {
		case err == nil:
		case !run.hasWorked || !c.mayLogInLater(err):
			return err
		default:
			c.warnOfRetry("oarlock: a stream is paused until the login works again", "method", s.method, "error", err.Message)
			c.sleep(ctx, retryPause)
		}
	}
}

// mayLogInLater reports whether the error is a refused login with credentials from a file. Background work that has succeeded before
// outlasts that, because an operator cannot change the password and the file at the same moment.
func (c *Client) mayLogInLater(err *Error) bool {
	return err.loginFailed && (c.config.PasswordFile != "" || c.config.TokenFile != "")
}

// followOnce waits for the stream's turn, and runs it at one member. It returns nil if the stream should be opened again.
func (s stream[T]) followOnce(ctx context.Context, c *Client, run *streamRun) *Error {
	run.endTurn = func() {}
	if !s.urgent {
		if !c.takeSlot(ctx, c.openingStreams, time.Time{}) {
			return nil
		}
		run.endTurn = sync.OnceFunc(func() { <-c.openingStreams })
	}
	// A stream that cannot open keeps its turn during the pause, so the others sleep through an outage.
	defer run.endTurn()

	l, err := c.linkFor(ctx, new(call), nil)
	token := c.login.current()
	if err == nil {
		// A stream ends when its link is retired, so it does not keep the link open.
		c.members.done(l)
		err = s.receive(ctx, l, token, run)
	}
	if s.broken != nil {
		s.broken(err)
	}
	switch {
	case err == errStopStream:
		return err
	case c.interruption(ctx, nil) != nil:
		return nil
	case err == errStreamStalled:
		// The member is busy. A failover would give it all other streams to open again, too.
		run.silenceLimit = min(2*run.silenceLimit, maxAttemptTimeout)
		return nil
	case err.hasCode(pb.ErrorCode_LAGGING):
		// The program reads slowly, which is no fault of the member.
		return nil
	case l != nil && l.ctx.Err() != nil && err.temporary():
		// The client has moved already.
		return nil
	}
	if run.last = c.prepareRetry(ctx, &run.retries, l, token, err, time.Time{}); run.last == nil || run.last.temporary() {
		return nil
	}
	return run.last
}

// receive runs the stream at one member.
func (s stream[T]) receive(ctx context.Context, l *link, token *loginToken, run *streamRun) *Error {
	if s.admit != nil {
		if err := s.admit(l.epoch); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(nil) })()
	silence := startSilenceTimer(l, s.silence, run.silenceLimit, cancel)
	defer silence.stop()

	// A watch ends when the client closes its direction of the stream.
	description := &grpc.StreamDesc{ServerStreams: true, ClientStreams: s.method == pb.Watch_Watch_FullMethodName}
	messages, err := l.calls.NewStream(l.attach(ctx, token), description, s.method)
	if err != nil {
		switch context.Cause(ctx) {
		case errStreamStalled:
			return errStreamStalled
		case errLinkSilent:
			err = fmt.Errorf("no stream has opened within %v", s.silence)
		}
		return connectError(err, l.member)
	}
	// RecvMsg reports why a request could not be sent.
	_ = messages.SendMsg(s.request())
	for isFirst := true; ; isFirst = false {
		message := new(T)
		if err := messages.RecvMsg(message); err != nil {
			switch context.Cause(ctx) {
			case errStreamStalled:
				return errStreamStalled
			case errLinkSilent:
				return newError(ErrNotProposed, "%s was silent for %v", l.member, s.silence)
			}
			return retryAtLaggingMember(s.method, errorFromStatus(err, messages.Trailer(), l.member))
		}
		// The time that the program takes is not silence.
		silence.stop()
		if isFirst {
			run.endTurn()
		} else {
			// The first message proves nothing, because a member that is cut off sends it, too.
			l.noteStreamMessage()
		}

		// The refusal of a watch is a message, too.
		if err := s.handle(message); err != nil {
			return err
		}
		run.hasWorked = true
		run.last = nil
		run.retries = retryState{}
		silence.restart()
	}
}

var errLinkSilent = errors.New("all streams of the link are silent")

// silenceTimer ends a silent stream with errLinkSilent or errStreamStalled.
type silenceTimer struct {
	period time.Duration

	mu    sync.Mutex
	timer *time.Timer
	since time.Time // zero while the timer is stopped
}

// startSilenceTimer calls end when all streams of the link were silent for the period, or this one for the limit.
func startSilenceTimer(l *link, period, limit time.Duration, end context.CancelCauseFunc) *silenceTimer {
	t := &silenceTimer{period: period, since: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(period, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		own := time.Since(t.since)
		shared := l.streamSilence()
		switch {
		case t.since.IsZero() || own < period:
			// A message has arrived in the meantime.
		case shared >= period:
			end(errLinkSilent)
		case own >= limit && shared < period/2:
			end(errStreamStalled)
		default:
			// The other streams may be about to reach the period, too.
			t.timer.Reset(period - shared)
		}
	})
	return t
}

func (t *silenceTimer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Time{}
	t.timer.Stop()
}

func (t *silenceTimer) restart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Now()
	t.timer.Reset(t.period)
}
