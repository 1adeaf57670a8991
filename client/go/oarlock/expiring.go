package oarlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Session is a time to live for keys, which the cluster deletes together when it has passed. Unlike the client's own session,
// it is not kept alive, and it outlasts the client and the process. It is safe for concurrent use.
type Session struct {
	client *Client
	id     uint64
	secret []byte
	epoch  *clusterEpoch
}

// OpenSession opens a session that expires after the time to live, unless the program calls [Session.KeepAlive]. It fails with
// [ErrInvalid] if the cluster does not allow that time. For keys that last as long as the program, use [Client.Ephemeral].
func (c *Client) OpenSession(ctx context.Context, ttl time.Duration) (*Session, error) {
	if ttl < time.Millisecond {
		return nil, newError(ErrInvalid, "the time to live is %v; it needs a unit, as in 10*time.Second", ttl)
	}
	opened, err := c.openSession(ctx, &pb.OpenSessionRequest{TimeoutMs: uint64(ttl.Milliseconds()), IsLease: true})
	if err != nil {
		return nil, err
	}
	opened.cancel()
	s := &Session{client: c, id: opened.id, secret: opened.secret, epoch: opened.epoch}
	if opened.timeout == ttl.Truncate(time.Millisecond) {
		return s, nil
	}

	// If this fails, the session expires by itself.
	_ = s.Close(ctx)
	if opened.timeout > ttl {
		return nil, newError(ErrInvalid, "the time to live must be at least %v", opened.timeout)
	}
	return nil, newError(ErrInvalid, "the time to live must be at most %v", opened.timeout)
}

// PutExpiring sets a key that the cluster deletes after the time to live, like "oarlock put --ttl". A later [Client.Put] makes
// the key permanent.
func (c *Client) PutExpiring(ctx context.Context, key string, value []byte, ttl time.Duration, opts ...WriteOption) (revision uint64, err error) {
	s, err := c.OpenSession(ctx, ttl)
	if err != nil {
		return 0, err
	}
	revision, err = s.Put(ctx, key, value, opts...)
	if errors.Is(err, ErrRejected) || errors.Is(err, ErrInvalid) {
		// An empty session would stay for the whole time to live.
		_ = s.Close(ctx)
	}
	return revision, err
}

// ID returns the number that the session's keys have as their Owner.
func (s *Session) ID() uint64 { return s.id }

// Put sets a key that ends with the session. If that has ended, the error is [ErrRejected] with the code "SESSION_NOT_FOUND".
func (s *Session) Put(ctx context.Context, key string, value []byte, opts ...WriteOption) (revision uint64, err error) {
	response := new(pb.PutResponse)
	failure := s.inItsCluster(func(epoch *clusterEpoch) *Error {
		request := &pb.PutRequest{Key: []byte(key), Value: value, Owner: s.id, Options: new(pb.WriteOptions)}
		return s.client.writeWith(ctx, pb.Kv_Put_FullMethodName, request, request.Options, response, append(slices.Clip(opts), inEpoch(epoch)))
	})
	if failure != nil {
		return 0, failure
	}
	return response.GetHeader().GetRevision(), nil
}

// KeepAlive begins the time to live again. If the session has ended, it fails like [Session.Put].
func (s *Session) KeepAlive(ctx context.Context) error {
	return s.send(ctx, pb.Sessions_KeepAlive_FullMethodName, &pb.KeepAliveRequest{Session: s.id}, new(pb.KeepAliveResponse)).orNil()
}

// Close deletes the session's keys now. It also succeeds if the session has ended.
func (s *Session) Close(ctx context.Context) error {
	err := s.send(ctx, pb.Sessions_Close_FullMethodName, &pb.CloseSessionRequest{Session: s.id, Secret: s.secret}, new(pb.CloseSessionResponse))
	if err != nil && err.Code == pb.ErrorCode_SESSION_NOT_FOUND.String() {
		return nil
	}
	return err.orNil()
}

// send makes a request that may be repeated freely, but has an effect.
func (s *Session) send(ctx context.Context, method string, request, response proto.Message) *Error {
	c := s.client
	return s.inItsCluster(func(epoch *clusterEpoch) *Error {
		return c.invoke(ctx, &call{method: method, request: request, response: response, deadline: c.callDeadline(), epoch: epoch, hasEffect: true})
	})
}

// inItsCluster calls send with the current epoch. A recovery keeps the session, but in a replacement its id may be another's.
func (s *Session) inItsCluster(send func(*clusterEpoch) *Error) *Error {
	for {
		epoch := s.client.epoch.Load()
		if epoch.replacements != s.epoch.replacements {
			return rejection(pb.ErrorCode_SESSION_NOT_FOUND.String(), "the session %d is from a cluster that was replaced", s.id)
		}
		if err := send(epoch); err == nil || !err.newEpoch {
			return err
		}
	}
}
