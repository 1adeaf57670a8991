package oarlock

import (
	"maps"
	"slices"
	"time"
)

// expiryWindow is the time within which expiries count as one event, such as a partition. An instance that expired earlier has
// probably crashed, and its address may belong to another program.
const expiryWindow = time.Minute

type expiredInstance struct {
	Instance
	at time.Time
}

// Expired returns the instances that were usable until the registry lost them, ordered by name. Their sessions have expired, or the
// cluster was restored, so they may still serve. Try them if no other instance is left. An instance is forgotten when the service
// changes more than a minute later while it has usable instances.
func (s *Service) Expired() []Instance {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var instances []Instance
	for _, key := range slices.Sorted(maps.Keys(s.expired)) {
		instances = append(instances, s.expired[key].Instance)
	}
	return instances
}

func (s *Service) hasUsableLocked() bool {
	for _, instance := range s.entries {
		if instance.Health.Usable() {
			return true
		}
	}
	return false
}

// noteChangeLocked maintains the expired instances. It runs before the change is applied.
func (s *Service) noteChangeLocked(key string, change entryChange) {
	// Time counts only while the service has other instances. Without them, the expired ones are all that a caller can try.
	// One search a second is enough, also if thousands of instances change at once.
	if len(s.expired) > 0 && time.Since(s.prunedAt) > time.Second && s.hasUsableLocked() {
		maps.DeleteFunc(s.expired, func(_ string, instance expiredInstance) bool { return time.Since(instance.at) > expiryWindow })
		s.prunedAt = time.Now()
	}

	delete(s.expired, key)
	if instance := s.entries[key]; change == entryLost && instance.Health.Usable() {
		s.expired[key] = expiredInstance{instance, time.Now()}
	}
}
