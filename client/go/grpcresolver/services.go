package grpcresolver

import (
	"context"
	"maps"
	"slices"
	"sync"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

type serviceKey struct {
	client *oarlock.Client
	name   string
}

// sharedServices maps a serviceKey to its *sharedService.
var sharedServices sync.Map

// sharedService outlives its resolvers, because grpc-go closes the resolver of an idle connection, and the next one may start
// during an outage. A copy of the list would be out of date by then.
type sharedService struct {
	*oarlock.Service

	mu sync.Mutex
	// unreachable has the addresses of expired instances that have refused a connection. Another program may get such an
	// address, so it is not tried again.
	unreachable map[string]bool
}

// openService returns a service that stays open until the client is closed, or the cluster refuses it.
func openService(ctx context.Context, key serviceKey) (*sharedService, error) {
	if earlier, isOpen := sharedServices.Load(key); isOpen {
		return earlier.(*sharedService), nil
	}
	service, err := key.client.Resolve(ctx, key.name)
	if err != nil {
		return nil, err
	}
	shared := &sharedService{Service: service, unreachable: map[string]bool{}}
	if earlier, isOpen := sharedServices.LoadOrStore(key, shared); isOpen {
		service.Close()
		return earlier.(*sharedService), nil
	}

	go func() {
		for service.Err() == nil {
			changed := service.Changed()
			shared.forgetUnreachable()
			<-changed
		}
		sharedServices.Delete(key)
		service.Close()
	}()
	return shared, nil
}

// forgetUnreachable forgets the addresses of instances that have registered again, or that the service has forgotten.
func (s *sharedService) forgetUnreachable() {
	expired := s.Expired()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.unreachable, func(address string, _ bool) bool {
		return !slices.ContainsFunc(expired, func(instance oarlock.Instance) bool { return instance.HostPort() == address })
	})
}

func (s *sharedService) noteUnreachable(instance oarlock.Instance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreachable[instance.HostPort()] = true
}

// lastResort returns the expired instances that have not refused a connection.
func (s *sharedService) lastResort() []oarlock.Instance {
	expired := s.Expired()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(expired, func(instance oarlock.Instance) bool { return s.unreachable[instance.HostPort()] })
}
