package oarlock

import (
	"bytes"
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Registration is an instance in the service registry. Its record is an [Ephemeral] key that respects an operator's changes. It is
// safe for concurrent use.
type Registration struct {
	key *Ephemeral

	mu       sync.Mutex
	instance Instance // with the health that the program has set
}

// Register registers an instance of a service until Close, or until the client has gone silent for its session timeout. Both
// names must be DNS labels in lower case. The context limits only the first write. From the beginning of [Client.Shutdown], the
// instance is draining.
func (c *Client) Register(ctx context.Context, service, instance, address string, port int, opts ...RegisterOption) (*Registration, error) {
	if err := checkRegistryName("service", service); err != nil {
		return nil, err
	}
	if err := checkRegistryName("instance", instance); err != nil {
		return nil, err
	}
	record := Instance{Name: instance, Address: address, Port: port, Weight: defaultWeight, Health: HealthPassing}
	for _, option := range opts {
		option.applyToInstance(&record)
	}
	value, err := c.encodeOwn(record)
	if err != nil {
		return nil, err
	}

	protocol := &serverRegistration{service: service, instance: instance}
	key, err := c.startEphemeral(ctx, registryPrefix+service+"/"+instance, value, protocol)
	if err != nil {
		return nil, err
	}
	r := &Registration{key: key, instance: record}
	cancelDrain := context.AfterFunc(c.workCtx, r.drain)
	context.AfterFunc(key.ctx, func() { cancelDrain() })
	return r, nil
}

// encodeOwn encodes the record of one of the client's instances, which takes no new work during a shutdown.
func (c *Client) encodeOwn(record Instance) ([]byte, error) {
	if c.workCtx.Err() != nil && record.Health.Usable() {
		record.Health = HealthDraining
		record.HealthReason = "shutting down"
	}
	return record.encode()
}

// drain writes the record again after Shutdown has begun.
func (r *Registration) drain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if value, err := r.key.client.encodeOwn(r.instance); err == nil {
		r.key.store(value)
	}
}

// SetHealth changes the health of the instance, like [Ephemeral.Set]. The reason is for people, and may be empty.
//
// An operator's "oarlock service health" stays in effect if it is worse, also under a new session. After "oarlock service
// deregister", the registration has ended, and SetHealth fails with [ErrNotFound]. If another process registers the same
// instance, this one returns when that record is gone. A SetHealth in between fails with [ErrRejected], and ends the registration.
func (r *Registration) SetHealth(ctx context.Context, health Health, reason string) error {
	version, err := r.storeHealth(health, reason)
	if err != nil {
		return err
	}
	failure := r.key.await(ctx, version)
	if failure != nil && failure.Code == pb.ErrorCode_KEY_EXISTS.String() && r.key.ctx.Err() == nil {
		// A program that hears of its replacement may stop serving, so the instance must not return.
		r.key.end(failure)
	}
	return failure.continuing().orNil()
}

func (r *Registration) storeHealth(health Health, reason string) (version uint64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	record := r.instance
	record.Health = health
	record.HealthReason = reason
	value, err := r.key.client.encodeOwn(record)
	if err != nil {
		return 0, err
	}
	r.instance = record
	return r.key.store(value), nil
}

// Close deregisters the instance, like [Ephemeral.Close].
func (r *Registration) Close() error { return r.key.Close() }

// serverRegistration is the keyProtocol of a Registration. The member merges the record with an operator's override.
type serverRegistration struct {
	service, instance string
	// session and response belong to the last successful call, and are nil before the first.
	session  *session
	response *pb.RegisterResponse
	// settled is the request of the last write if that has registered the instance, and otherwise nil.
	settled  *pb.RegisterRequest
	fallback *instanceWriter
}

func (w *serverRegistration) newRequest(s *session, record []byte, options *pb.WriteOptions) *pb.RegisterRequest {
	return &pb.RegisterRequest{
		Service:      w.service,
		Instance:     w.instance,
		Session:      s.id,
		Registration: s.client.registrationID,
		Record:       string(record),
		Sequence:     s.client.recordSequence.Add(1),
		State:        w.response.GetState(),
		Options:      options,
	}
}

func (w *serverRegistration) create(ctx context.Context, e *Ephemeral, s *session, options *pb.WriteOptions) (*pb.Header, *Error) {
	if err := w.chooseFallback(ctx, e.client); err != nil {
		return nil, err
	} else if w.fallback != nil {
		return w.fallback.create(ctx, e, s, options)
	}
	request := w.newRequest(s, e.value, options)
	response := new(pb.RegisterResponse)
	if err := s.write(ctx, pb.Registry_Register_FullMethodName, request, options, response); err != nil {
		return nil, err
	}
	// If somebody has changed the key since the write, follow hears of that.
	w.session = s
	w.response = response
	w.settled = request
	return response.GetHeader(), nil
}

func (w *serverRegistration) rewrite(e *Ephemeral, s *session, record []byte) *Error {
	w.settled = nil
	if err := w.chooseFallback(s.ctx, e.client); err != nil {
		return err
	} else if w.fallback != nil {
		return w.fallback.rewrite(e, s, record)
	}
	request := w.newRequest(s, record, new(pb.WriteOptions))
	response := new(pb.RegisterResponse)
	err := e.client.writeUntilSettled(s.ctx, pb.Registry_Register_FullMethodName, request, request.Options, response)
	if s.endIfGone(response.GetHeader(), err); err != nil {
		return err
	}
	w.session = s
	if err := w.apply(e, response); err != nil {
		return err
	}
	w.settled = request
	return nil
}

// apply takes a response in, and returns an error unless the instance is registered.
func (w *serverRegistration) apply(e *Ephemeral, response *pb.RegisterResponse) *Error {
	wasReplaced := w.response.GetStatus() == pb.RegisterResponse_REPLACED
	w.response = response
	switch response.GetStatus() {
	case pb.RegisterResponse_DEREGISTERED:
		reason := deregisteredError(e.key)
		e.end(reason)
		return reason
	case pb.RegisterResponse_REPLACED:
		if !wasReplaced {
			e.warnOfReplacement()
		}
		return replacedError(e.key)
	}
	return nil
}

// follow polls only while the instance is registered. Otherwise a call could create the key, and only one under the turn is
// certain not to do that after Close. The Ephemeral repeats its failed write instead.
func (w *serverRegistration) follow(ctx context.Context, e *Ephemeral) <-chan keyChange {
	if w.fallback != nil {
		return w.fallback.changes
	}
	if w.settled == nil {
		return nil
	}
	request := proto.CloneOf(w.settled)
	request.State = w.response.GetState()
	request.Options = nil
	epoch := w.session.epoch

	changes := make(chan keyChange, 1)
	e.client.spawn(func() {
		response, err := e.client.awaitRecordChange(ctx, epoch, request)
		changes <- func() bool {
			if err == nil {
				w.apply(e, response)
			}
			return true
		}
	})
	return changes
}

// awaitRecordChange repeats a request of a registered instance until the response has news.
func (c *Client) awaitRecordChange(ctx context.Context, epoch *clusterEpoch, request *pb.RegisterRequest) (*pb.RegisterResponse, *Error) {
	for {
		response := new(pb.RegisterResponse)
		poll := newLongPoll(pb.Registry_Register_FullMethodName, request, &request.WaitMs, response)
		poll.epoch = epoch
		if err := c.invoke(ctx, poll); err != nil {
			// The next write may succeed although polls fail, so the two must not follow each other without a pause.
			c.sleep(ctx, retryPause)
			return nil, err
		}
		if response.GetStatus() != pb.RegisterResponse_REGISTERED || !bytes.Equal(response.GetState(), request.GetState()) {
			return response, nil
		}
	}
}

func deregisteredError(key string) *Error {
	return rejection(codeNotFound, "an operator has deregistered %q", key)
}

func replacedError(key string) *Error {
	return rejection(pb.ErrorCode_KEY_EXISTS.String(), "somebody else has registered %q", key)
}

func (e *Ephemeral) warnOfReplacement() {
	e.client.log().Warn("oarlock: another process has replaced a registration, which returns when its key is free", "key", e.key)
}
