package oarlock

import (
	"context"
	"crypto/rand"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// deadlineMargin allows for an estimate of the log time that is too low.
	deadlineMargin = 5 * time.Second
	// maxRepeatTime limits the time for which a write stays repeatable.
	maxRepeatTime = time.Hour
	minRetention  = time.Minute
	// maxRequestBytes is the size above which every member refuses a request, whatever its settings.
	maxRequestBytes = 11 << 20
)

// WriteOption is an option of [Client.Put] and the other writes.
type WriteOption func(*writeSettings)

type writeSettings struct {
	guards         []Guarder
	epoch          *clusterEpoch // the only one in which the write may be sent, or nil
	covered        bool
	idempotencyKey string
}

// WithGuard makes the cluster reject the write with [ErrFenced] unless the fencing token of the lock, lead, shard or
// [Guard] is current. The cluster decides this, so the write is sent even if the client has reported a loss. With several
// guards, all must be current.
func WithGuard(guard Guarder) WriteOption {
	return func(s *writeSettings) { s.guards = append(s.guards, guard) }
}

// WithCovered makes the call wait until the write survives the loss of a site. See [Client.WaitUntilCovered]. It costs
// nothing in a cluster with one site.
func WithCovered() WriteOption {
	return func(s *writeSettings) { s.covered = true }
}

// WithIdempotencyKey names the write, so that the program can repeat it after [ErrUnknown]. A write with the same key
// gets the outcome of the first, for a minute or twice the client's timeout, whichever is longer. Without this option,
// each call has a random key for its own retries.
//
// Use a new key for each write. A different write with a used key is not executed, and gets the outcome of the first. The client
// then logs a warning, if all members have release 0.5.
func WithIdempotencyKey(key string) WriteOption {
	return func(s *writeSettings) { s.idempotencyKey = key }
}

func inEpoch(epoch *clusterEpoch) WriteOption {
	return func(s *writeSettings) { s.epoch = epoch }
}

// responseWithHeader is the response to any write, and to most reads.
type responseWithHeader interface {
	proto.Message
	GetHeader() *pb.Header
}

// writeWith makes a write with the program's options. options must be part of the request.
func (c *Client) writeWith(ctx context.Context, method string, request proto.Message, options *pb.WriteOptions, response responseWithHeader, opts []WriteOption) *Error {
	var settings writeSettings
	for _, apply := range opts {
		apply(&settings)
	}
	write := &call{method: method, request: request, write: options, deadline: c.callDeadline(), epoch: settings.epoch}
	for _, guard := range settings.guards {
		encoded, err := guardOf(guard).encode()
		if err != nil {
			return err
		}
		options.Guards = append(options.Guards, encoded)
		if epoch := c.epochOf(guard); epoch != nil && (write.holdEpoch == nil || epoch.replacements < write.holdEpoch.replacements) {
			write.holdEpoch = epoch
		}
	}
	if settings.idempotencyKey != "" {
		options.Idempotency = &pb.IdempotencyKey{Key: []byte(settings.idempotencyKey)}
		write.detectsReuse = true
		write.responseMetadata = new(metadata.MD)
	}
	if err := c.invokeWrite(ctx, write, response); err != nil {
		return err
	}
	if write.detectsReuse && len(write.responseMetadata.Get("oarlock-key-reused")) > 0 {
		c.log().Warn("oarlock: a write was not executed, because its idempotency key belongs to another write", "key", settings.idempotencyKey)
	}
	if header := response.GetHeader(); settings.covered && header.GetSeveralSites() {
		return c.waitUntilCovered(ctx, header.GetRevision(), write.answeredIn)
	}
	return nil
}

// write makes a write that happens at most once. options must be part of the request.
func (c *Client) write(ctx context.Context, method string, request proto.Message, options *pb.WriteOptions, response responseWithHeader) *Error {
	return c.invokeWrite(ctx, &call{method: method, request: request, write: options, deadline: c.callDeadline()}, response)
}

// write makes a write that names the session, and so must not reach a cluster that has taken the place of the session's.
func (s *session) write(ctx context.Context, method string, request proto.Message, options *pb.WriteOptions, response responseWithHeader) *Error {
	write := &call{method: method, request: request, write: options, deadline: s.client.callDeadline(), epoch: s.epoch}
	return s.client.invokeWrite(ctx, write, response)
}

// writeUntilSettled repeats a write until it succeeds, fails for good, or is interrupted. Unless it is interrupted, no
// copy of it can take effect afterwards, and so none can overtake the caller's next write. A write may happen twice.
func (c *Client) writeUntilSettled(ctx context.Context, method string, request proto.Message, options *pb.WriteOptions, response responseWithHeader) *Error {
	for {
		options.Idempotency = nil
		err := c.invokeWrite(ctx, &call{method: method, request: request, write: options}, response)
		if err == nil || !err.temporary() {
			return err
		}
		c.warnOfRetry("oarlock: repeating a write", "method", method, "error", err.Message)
		c.sleep(ctx, retryPause)
	}
}

func (c *Client) invokeWrite(ctx context.Context, call *call, response responseWithHeader) *Error {
	call.response = response
	size := proto.Size(call.request)
	if size > maxRequestBytes {
		return newError(ErrInvalid, "the request is too large: it has %d bytes, and members accept 1.5 MiB by default", size)
	}
	// A large request that is cut off on its way would have an unknown outcome.
	call.extraTime += time.Duration(size>>20) * time.Second
	if call.write.Idempotency == nil {
		call.write.Idempotency = &pb.IdempotencyKey{Key: make([]byte, 16)}
		rand.Read(call.write.Idempotency.Key)
	}
	call.write.Idempotency.RetainMs = uint64(max(minRetention, 2*min(c.config.Timeout, maxRepeatTime)).Milliseconds())
	if call.epoch != nil {
		return c.writeInEpoch(ctx, call)
	}
	for {
		// A write that may have had an effect ends as unknown instead, because the next cluster may not remember its key.
		call.epoch = c.epoch.Load()
		if err := c.writeInEpoch(ctx, call); err == nil || !err.newEpoch {
			return err
		}
	}
}

func (c *Client) writeInEpoch(ctx context.Context, call *call) *Error {
	if call.holdEpoch != nil && call.holdEpoch.replacements != call.epoch.replacements {
		// The new cluster may have given the same token to somebody else.
		return rejection(codeFenced, "the guard is from a cluster that was replaced")
	}
	if !call.epoch.logTime.known() {
		start := time.Now()
		// After other errors, the write itself tells best why this caller is refused.
		if err := c.listMembers(ctx, call.deadline, 0); err != nil && (err.Kind == ErrNotProposed || err.loginFailed) {
			c.hooks.callEnded(ctx, call.method, start, err)
			return err
		}
	}
	if err := c.invoke(ctx, call); err != nil {
		return err
	}
	call.epoch.logTime.set(call.response.(responseWithHeader).GetHeader().GetLogTimeMs())
	return nil
}

// setWriteDeadline sets the log time from which the cluster refuses a write. The cluster remembers the outcome until
// then, so the write happens at most once. The deadline must therefore stay while any attempt may have an effect.
func (c *Client) setWriteDeadline(call *call) {
	if call.write == nil || call.undecided {
		return
	}
	left := c.config.Timeout
	if !call.deadline.IsZero() {
		left = max(time.Until(call.deadline), 0)
	}
	call.write.NotAfterMs = call.epoch.logTime.after(min(left, maxRepeatTime) + deadlineMargin)
}

// logClock estimates the time of the cluster's log, in milliseconds.
type logClock struct {
	heard atomic.Bool
	// offset is the log time minus the process's time, or noLogTime.
	offset atomic.Int64
}

// noLogTime is the offset in a cluster that has no log time yet, because it still has members of release 0.3.
const noLogTime = math.MinInt64

var processStart = time.Now()

func (c *logClock) known() bool { return c.heard.Load() }

// set records the time of a member that has just applied a write. It may be below the estimate, because log time stands
// still while there is no leader.
func (c *logClock) set(logTime uint64) {
	offset := int64(noLogTime)
	if logTime != 0 {
		offset = int64(logTime) - time.Since(processStart).Milliseconds()
	}
	c.offset.Store(offset)
	c.heard.Store(true)
}

// setFirst records the time of a member that may be behind, unless a time is known.
func (c *logClock) setFirst(logTime uint64) {
	if !c.known() || c.offset.Load() == noLogTime {
		c.set(logTime)
	}
}

// after returns the log time after a duration from now, or zero if there is none.
func (c *logClock) after(duration time.Duration) uint64 {
	if !c.known() {
		return 0
	}
	offset := c.offset.Load()
	if offset == noLogTime {
		return 0
	}
	return uint64(offset + (time.Since(processStart) + duration).Milliseconds())
}

// WaitUntilCovered waits until a revision survives the loss of any one site. The token of a hold is such a revision.
//
// The error always matches [ErrUnknown]: the revision was not covered within the client's timeout, or a failover to
// another site has lost it.
func (c *Client) WaitUntilCovered(ctx context.Context, revision uint64) error {
	return c.waitUntilCovered(ctx, revision, c.epoch.Load()).orNil()
}

func (c *Client) waitUntilCovered(ctx context.Context, revision uint64, epoch *clusterEpoch) *Error {
	deadline := c.callDeadline()
	for {
		// Each request waits only briefly, so that a silent member is noticed.
		wait := max(min(time.Until(deadline)/2, time.Second), time.Millisecond)
		request := &pb.WaitUntilCoveredRequest{Revision: revision, TimeoutMs: uint32(wait.Milliseconds())}
		response := new(pb.WaitUntilCoveredResponse)
		err := c.invoke(ctx, &call{
			method:    pb.Sites_WaitUntilCovered_FullMethodName,
			request:   request,
			response:  response,
			deadline:  deadline,
			extraTime: wait,
			epoch:     epoch,
		})
		switch {
		case err != nil:
			unknown := newError(ErrUnknown, "revision %d is written, but perhaps not covered: %s", revision, err.Message)
			unknown.interrupted = err.interrupted
			return unknown
		case response.GetCoverage() == pb.WaitUntilCoveredResponse_COVERED:
			return nil
		case response.GetCoverage() == pb.WaitUntilCoveredResponse_LOST:
			return newError(ErrUnknown, "a failover has lost revision %d", revision)
		case time.Until(deadline) < minRetryTime:
			return newError(ErrUnknown, "revision %d is written, but not covered after %v: a site is behind or silent", revision, c.config.Timeout)
		}
	}
}
