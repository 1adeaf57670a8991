package oarlock

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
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

// ClientHealth is the state of a client at one moment, for readiness probes and alarms.
type ClientHealth struct {
	Session SessionState
	// Views has every [Cache], [Service] and [Routes] that the program has not closed, ordered by kind and name.
	Views []ViewHealth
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
	c.mu.Unlock()
	health := ClientHealth{Session: c.sessionState()}
	for _, v := range views {
		health.Views = append(health.Views, ViewHealth{Kind: v.kind, Name: v.name, Age: v.Age(), Err: v.Err()})
	}
	slices.SortFunc(health.Views, func(a, b ViewHealth) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return health
}

// Check returns nil if the session is valid or not needed, and no view has stopped or is older than maxAge. Otherwise it describes
// the first problem. Allow at least 15 seconds, because a healthy view is confirmed only every few seconds.
func (h ClientHealth) Check(maxAge time.Duration) error {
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
