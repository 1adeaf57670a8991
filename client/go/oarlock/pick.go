package oarlock

import (
	"math/rand/v2"
	"slices"
)

// PickFilter narrows the choice of [Service.Pick]. The zero value allows all usable instances.
type PickFilter struct {
	// Tags are those that an instance must all have.
	Tags []string
	// Zone is the preferred zone. All zones are used while less than half of its instances are usable, so that the remaining
	// ones are not overloaded.
	Zone string
	// Except has the names of instances to leave out, such as those that a request has already tried.
	Except []string
}

// Pick chooses a usable instance at random, in proportion to the weights, and reports whether there is one. Instances with the
// weight zero are chosen only if there are no others.
func (s *Service) Pick(filter PickFilter) (Instance, bool) {
	var anywhere, nearby weightedDraw
	inZone := 0
	usableInZone := 0
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, instance := range s.entries {
		if slices.ContainsFunc(filter.Tags, func(tag string) bool { return !slices.Contains(instance.Tags, tag) }) {
			continue
		}
		isNearby := filter.Zone != "" && instance.Zone == filter.Zone
		if isNearby {
			inZone++
			if instance.Health.Usable() {
				usableInZone++
			}
		}
		if instance.Health.Usable() && !slices.Contains(filter.Except, instance.Name) {
			anywhere.offer(instance)
			if isNearby {
				nearby.offer(instance)
			}
		}
	}

	hasNearby := nearby.total > 0 || nearby.count > 0 && anywhere.total == 0
	if hasNearby && 2*usableInZone >= inZone {
		return nearby.chosen, true
	}
	return anywhere.chosen, anywhere.count > 0
}

// weightedDraw chooses one of the instances that it is offered, in one pass.
type weightedDraw struct {
	chosen Instance
	count  int
	total  uint64 // of the weights
}

func (d *weightedDraw) offer(instance Instance) {
	d.count++
	d.total += uint64(instance.Weight)
	if d.total > 0 && rand.N(d.total) < uint64(instance.Weight) || d.total == 0 && rand.N(d.count) == 0 {
		d.chosen = instance
	}
}
