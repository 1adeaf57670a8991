package oarlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// heartbeatSilence is the silence after which a stream with heartbeats moves to another member.
	heartbeatSilence = 5 * time.Second
	routeSilence     = 15 * time.Second
	// retryPause is the time between repetitions of background work that has failed for a lasting reason.
	retryPause = time.Second
)

// errStopStream is returned by a handler that wants no further messages.
var errStopStream = newError(ErrInvalid, "the stream was stopped")

// stream describes a stream of messages of type T, which continues at another member when it breaks.
type stream[T any] struct {
	method  string
	silence time.Duration
	// request returns the request for the next member.
	request func() proto.Message
	// handle processes a message. The next one is read only when it has returned.
	handle func(*T) *Error
	// broken, if set, is called when the stream has ended at one member.
	broken func(*Error)
}

// follow runs the stream until an error that no other member would cure. It never returns nil.
//
// A stream that has worked also outlasts a refused login if the credentials are in a file, because an operator cannot change
// the password and the file at the same moment.
func (s stream[T]) follow(ctx context.Context, c *Client) *Error {
	var retries retryState
	var last *Error
	hasWorked := false
	handle := s.handle
	s.handle = func(message *T) *Error {
		// The refusal of a watch is a message, too.
		if err := handle(message); err != nil {
			return err
		}
		hasWorked = true
		last = nil
		return nil
	}
	for {
		if err := c.interruption(ctx, last); err != nil {
			return err
		}
		token := c.login.current()
		l, err := c.members.use()
		if err == nil {
			c.startDiscovery()
			// A stream ends when its link is retired, so it does not keep the link open.
			c.members.done(l)
			err = s.receive(ctx, l, token, &retries)
		}
		if s.broken != nil {
			s.broken(err)
		}
		switch {
		case err == errStopStream:
			return err
		case c.interruption(ctx, nil) != nil:
			continue
		case err.hasCode(pb.ErrorCode_LAGGING):
			// The program reads slowly, which is no fault of the member.
			continue
		case l != nil && l.ctx.Err() != nil && err.temporary():
			// The client has moved already.
			continue
		}
		if last = c.prepareRetry(ctx, &retries, l, token, err, time.Time{}); last == nil || last.temporary() {
			continue
		}
		if !hasWorked || !last.loginFailed || c.config.PasswordFile == "" && c.config.TokenFile == "" {
			return last
		}
		c.warnOfRetry("oarlock: a stream is paused until the login works again", "method", s.method, "error", last.Message)
		c.sleep(ctx, retryPause)
	}
}

// receive runs the stream at one member.
func (s stream[T]) receive(ctx context.Context, l *link, token *loginToken, retries *retryState) *Error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(nil) })()
	silent := errors.New("silent")
	timer := time.AfterFunc(s.silence, func() { cancel(silent) })
	defer timer.Stop()

	// A watch ends when the client closes its direction of the stream.
	description := &grpc.StreamDesc{ServerStreams: true, ClientStreams: s.method == pb.Watch_Watch_FullMethodName}
	messages, err := l.calls.NewStream(token.attach(ctx), description, s.method)
	if err != nil {
		if context.Cause(ctx) == silent {
			err = fmt.Errorf("no stream has opened within %v", s.silence)
		}
		return connectError(err, l.member)
	}
	// RecvMsg reports why a request could not be sent.
	_ = messages.SendMsg(s.request())
	for {
		message := new(T)
		if err := messages.RecvMsg(message); err != nil {
			if context.Cause(ctx) == silent {
				return newError(ErrNotProposed, "%s was silent for %v", l.member, s.silence)
			}
			return errorFromStatus(err, messages.Trailer(), l.member)
		}
		// The time that the program takes is not silence.
		timer.Stop()
		if err := s.handle(message); err != nil {
			return err
		}
		*retries = retryState{}
		timer.Reset(s.silence)
	}
}
