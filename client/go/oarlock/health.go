package oarlock

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// SessionState is the state of the session on which a client's locks, leads, shards and ephemeral keys depend.
type SessionState string

// The states of a session.
const (
	SessionNone        SessionState = "none"        // The client has no session, and needs none at the moment.
	SessionOpening     SessionState = "opening"     // It needs a session, and has none yet.
	SessionValid       SessionState = "valid"       // The cluster has promised that the session does not expire for now.
	SessionUnconfirmed SessionState = "unconfirmed" // There is no such promise, so the client holds nothing.
	SessionClosed      SessionState = "closed"      // Shutdown or Close has begun.
)

// ClientHealth is the state of a client at one moment, for alarms. A readiness probe should use [Client.Ready].
type ClientHealth struct {
	Session SessionState
	// Views has every [Cache], [Service] and [Routes] that the program has not closed, ordered by kind and name.
	Views []ViewHealth
	// EndedWork has the errors that have ended calls of [Client.Lead] and [Client.JoinPool], until the program repeats the call.
	EndedWork []error
}

// ViewHealth is the state of one [Cache], [Service] or [Routes].
type ViewHealth struct {
	// Kind is "cache", "service" or "routing table". Name is the prefix, service or pool.
	Kind, Name string
	// Age and Err are the results of the view's methods with these names.
	Age time.Duration
	Err error
}

// Health returns the state of the session and the age of each view. It does not use the network, so a client with neither a
// session nor a view looks healthy during an outage.
func (c *Client) Health() ClientHealth {
	c.mu.Lock()
	views := slices.Collect(maps.Keys(c.views))
	var endedWork []error
	for _, subject := range slices.Sorted(maps.Keys(c.endedWork)) {
		endedWork = append(endedWork, c.endedWork[subject])
	}
	c.mu.Unlock()

	health := ClientHealth{Session: c.sessionState(), EndedWork: endedWork}
	for _, v := range views {
		health.Views = append(health.Views, ViewHealth{Kind: v.kind, Name: v.name, Age: v.Age(), Err: v.Err()})
	}
	slices.SortFunc(health.Views, func(a, b ViewHealth) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return health
}

// Check returns nil if the session is valid or not needed, no work has ended, and no view has stopped or is older than maxAge.
// Otherwise it describes the first problem. Allow at least 15 seconds, because a healthy view is confirmed only every few seconds.
//
// Check fails at all replicas during an outage of the cluster. As a readiness probe, it would take the whole application down.
func (h ClientHealth) Check(maxAge time.Duration) error {
	if len(h.EndedWork) > 0 {
		return h.EndedWork[0]
	}
	if h.Session != SessionValid && h.Session != SessionNone {
		return fmt.Errorf("oarlock: the session is %s", h.Session)
	}
	for _, v := range h.Views {
		if v.Err != nil {
			return fmt.Errorf("oarlock: the %s %q has stopped: %w", v.Kind, v.Name, v.Err)
		}
		if v.Age > maxAge {
			return fmt.Errorf("oarlock: the %s %q was last confirmed %v ago", v.Kind, v.Name, v.Age.Round(time.Millisecond))
		}
	}
	return nil
}

func (c *Client) sessionState() SessionState {
	s := c.session.Load()
	hasSession := s != nil && s.ctx.Err() == nil
	c.mu.Lock()
	hasKeys := len(c.ephemerals) > 0
	c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil || c.workCtx.Err() != nil:
		return SessionClosed
	case hasSession && bootTime() < time.Duration(s.validUntil.Load()):
		return SessionValid
	case hasSession:
		return SessionUnconfirmed
	case hasKeys || len(c.acquiring) > 0 || c.workCalls.isRunning():
		return SessionOpening
	}
	return SessionNone
}

// noteWorkEnd records the error that has ended a call of Lead or JoinPool, or forgets it if err is nil.
func (c *Client) noteWorkEnd(subject string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.endedWork, subject)
	if err != nil {
		c.endedWork[subject] = fmt.Errorf("oarlock: %s has ended: %w", subject, err)
	}
}

// Ready answers a readiness probe, without using the network. It is false while the program waits for the first content of a
// [Cache], [Service] or [Routes] at its start, and from the beginning of [Client.Shutdown] or [Client.Close]. An outage never
// changes it, so views do not count that are opened more than a second after it has returned true.
func (c *Client) Ready() bool {
	if c.ctx.Err() != nil || c.workCtx.Err() != nil {
		return false
	}
	r := &c.readiness
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.emptyViews == 0 && r.since.IsZero() {
		r.since = time.Now()
	}
	return r.emptyViews == 0
}

// readinessGrace allows for a probe that arrives just before a starting program opens its next view.
const readinessGrace = time.Second

// readiness counts the views for whose content a starting program waits.
type readiness struct {
	mu         sync.Mutex
	emptyViews int
	since      time.Time // of the first positive answer, or zero
}

// awaitView counts a view until done is called, unless the program has started.
func (r *readiness) awaitView() (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.since.IsZero() && time.Since(r.since) > readinessGrace {
		return func() {}
	}
	r.since = time.Time{}
	r.emptyViews++

	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.emptyViews--
	}
}
