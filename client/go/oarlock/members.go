package oarlock

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// memberSet has the known members, and the link to the one in use. Calls take its mutex only during a failover.
type memberSet struct {
	config          *Config
	given           []endpointAddress
	defaultScheme   string
	current         atomic.Pointer[link] // nil before the first call, and after a failure
	hasSeveralSites atomic.Bool

	mu        sync.Mutex
	endpoints []*endpoint
	ownSites  map[string]bool
	links     map[*link]struct{} // the current link, and earlier ones that still carry calls
	// preferred is the member to try next, whatever its rank. prefersGiven limits the next choice to the given endpoints.
	preferred    *endpoint
	prefersGiven bool
	callsClosed  bool
	closed       bool
	// failures counts the failures at all members; failuresBeforeSuccess those before the last successful call.
	failures              uint64
	failuresBeforeSuccess uint64
}

func newMemberSet(config *Config) (*memberSet, error) {
	m := &memberSet{config: config, defaultScheme: "http", links: map[*link]struct{}{}}
	if config.hasTLS() {
		m.defaultScheme = "https"
	}
	var err error
	if m.given, err = parseEndpoints(config.Endpoints, m.defaultScheme); err != nil {
		return nil, err
	}
	for _, address := range m.given {
		m.endpoints = append(m.endpoints, &endpoint{endpointAddress: address, isGiven: true})
	}
	return m, nil
}

// use returns the link to the member in use, or nil. The caller must pass it to done.
func (m *memberSet) use() *link {
	if l := m.current.Load(); l != nil && l.tryUse() {
		return l
	}
	return nil
}

func (m *memberSet) done(l *link) {
	if l.users.Add(-1) > 0 {
		return
	}
	l.close()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.links, l)
}

// open returns a link that is not in use. The caller must pass it to done.
func (m *memberSet) open(member *endpoint) (*link, *Error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, closedError("the client")
	}
	l, err := newLink(m.config, member)
	if err != nil {
		// The TLS files may be half replaced.
		return nil, &Error{Kind: ErrNotProposed, Message: err.Error(), unreachable: true}
	}
	if m.callsClosed {
		l.calls.Close()
	}
	m.links[l] = struct{}{}
	return l, nil
}

// next returns the member for the next attempt to connect.
func (m *memberSet) next() *endpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	candidates := m.endpoints
	if m.preferred != nil {
		candidates = []*endpoint{m.preferred}
	} else if m.prefersGiven {
		candidates = m.endpoints[:len(m.given)]
	}
	m.preferred = nil
	m.prefersGiven = false
	return m.bestLocked(candidates)
}

// bestLocked returns the member to use next. Those that have failed since the last successful call come last, in rotation. Of
// the others it takes one of the own site: one that has never failed, or else the last that has answered well. In plain
// rotation, a busy cluster would send the client back to a member that is cut off at every other slow response.
func (m *memberSet) bestLocked(candidates []*endpoint) *endpoint {
	return slices.MinFunc(candidates, func(a, b *endpoint) int {
		switch {
		case max(a.failure, b.failure) > m.failuresBeforeSuccess:
			return cmp.Compare(a.failure, b.failure)
		case a.remote && !b.remote:
			return 1
		case b.remote && !a.remote:
			return -1
		case a.failure == 0 || b.failure == 0:
			return cmp.Compare(a.failure, b.failure)
		}
		return cmp.Compare(b.failureAfterSuccess, a.failureAfterSuccess)
	})
}

func (m *memberSet) noteFailureLocked(member *endpoint, hadSucceeded bool) {
	m.failures++
	member.failure = m.failures
	if hadSucceeded {
		member.failureAfterSuccess = m.failures
		m.failuresBeforeSuccess = m.failures - 1
	}
}

// noteUnusable records that a member could not be reached, or was skipped. l may be nil.
func (m *memberSet) noteUnusable(member *endpoint, l *link) {
	member.avoidAddressOf(l)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noteFailureLocked(member, false)
	// Behind a load balancer, none of the discovered addresses may be reachable.
	m.prefersGiven = !member.isGiven
}

// fail stops using a link, and reports whether it was still in use. So many calls that fail together cause one failover.
func (m *memberSet) fail(l *link, reason *Error) bool {
	m.mu.Lock()
	wasInUse := m.current.CompareAndSwap(l, nil)
	switch {
	case !wasInUse:
	case reason.isWrongCluster():
		// The member works, and may only have got its lineage, or a new cluster id.
		m.preferred = l.member
	default:
		m.noteFailureLocked(l.member, l.hasSucceeded.Load())
		l.member.avoidAddressOf(l)
		m.prefersGiven = reason.unreachable && !l.member.isGiven
	}
	m.mu.Unlock()
	if wasInUse {
		l.retire()
		m.done(l)
	}
	return wasInUse
}

// closeApproved interrupts all calls and streams, because their members are of the client's previous cluster. Probes continue.
func (m *memberSet) closeApproved() {
	m.mu.Lock()
	previous := m.current.Swap(nil)
	for l := range m.links {
		if l.epoch != nil {
			l.close()
		}
	}
	m.mu.Unlock()
	if previous != nil {
		m.done(previous)
	}
}

// moveTo uses a link from open, which the caller must still pass to done.
func (m *memberSet) moveTo(l *link) {
	l.users.Add(1)
	m.mu.Lock()
	previous := m.current.Swap(l)
	m.preferred = nil
	m.prefersGiven = false
	m.mu.Unlock()
	if previous != nil {
		previous.retire()
		m.done(previous)
	}
}

// nearer returns the members of the own site, if one of another site is in use.
func (m *memberSet) nearer() []*endpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.current.Load(); l == nil || !l.member.remote {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(m.endpoints), func(member *endpoint) bool { return member.remote })
}

// all returns the given endpoints, followed by the discovered ones.
func (m *memberSet) all() []*endpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.endpoints)
}

// acrossSites returns the member in use and the given endpoints, if one of those may be at another site. A failover to that site
// would otherwise go unnoticed while the member in use still answers.
func (m *memberSet) acrossSites() []*endpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.current.Load()
	if l == nil || !m.hasSeveralSites.Load() {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(m.endpoints[:len(m.given)]), func(member *endpoint) bool { return member == l.member })
	if !slices.ContainsFunc(others, func(member *endpoint) bool { return member.site == "" || member.site != l.member.site }) {
		return nil
	}
	return append(others, l.member)
}

func (m *memberSet) noteHeader(header *pb.Header) {
	if header.GetSeveralSites() && !m.hasSeveralSites.Load() {
		m.hasSeveralSites.Store(true)
	}
}

// forgetDiscovered leaves only the given endpoints, and nothing of what the previous cluster has said about them.
func (m *memberSet) forgetDiscovered() { m.learn(new(pb.ListMembersResponse)) }

func (m *memberSet) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.endpoints)
}

// learn replaces the discovered members. The given endpoints always stay.
func (m *memberSet) learn(list *pb.ListMembersResponse) {
	// Passwords and tokens go to these members, too.
	needsTLS := !slices.ContainsFunc(m.given, func(address endpointAddress) bool { return !address.secure })
	addresses := slices.Clone(m.given)
	siteOf := map[endpointAddress]string{}
	for _, member := range list.GetMembers() {
		for _, url := range member.GetClientUrls() {
			address, err := parseEndpoint(url, m.defaultScheme)
			if err != nil || needsTLS && !address.secure {
				continue
			}
			siteOf[address] = member.GetSite()
			if !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.hasSeveralSites.Store(list.GetHeader().GetSeveralSites())
	m.findOwnSitesLocked(list, siteOf)
	known := m.endpoints
	m.endpoints = nil
	for _, address := range addresses {
		member := &endpoint{endpointAddress: address}
		if i := slices.IndexFunc(known, func(e *endpoint) bool { return e.endpointAddress == address }); i >= 0 {
			member = known[i]
		}
		site, isListed := siteOf[address]
		member.site = site
		member.remote = isListed && !m.ownSites[site]
		m.endpoints = append(m.endpoints, member)
	}
}

// findOwnSitesLocked takes the sites of the given endpoints. If those are a load balancer or other names, it takes the
// site of the first member that has answered.
func (m *memberSet) findOwnSitesLocked(list *pb.ListMembersResponse, siteOf map[endpointAddress]string) {
	sites := map[string]bool{}
	for _, address := range m.given {
		if site, ok := siteOf[address]; ok {
			sites[site] = true
		}
	}
	if len(sites) == 0 {
		for _, member := range list.GetMembers() {
			if m.ownSites[member.GetSite()] {
				return
			}
			if member.GetId() == list.GetHeader().GetMemberId() {
				sites[member.GetSite()] = true
			}
		}
	}
	m.ownSites = sites
}

// closeCalls interrupts all calls and streams, and leaves only the control connections usable.
func (m *memberSet) closeCalls() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.callsClosed = true
	for l := range m.links {
		l.calls.Close()
	}
}

func (m *memberSet) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	for l := range m.links {
		l.close()
	}
}
