package oarlock

import (
	"context"
	"strings"
	"sync"
	"time"
)

// Hooks are functions that tell a program what its client does, for metrics, traces and alarms. Each may be nil. The module
// examples/opentelemetry beside this package shows their use.
//
// The functions for changes run one at a time, in the order of the changes, in a goroutine of their own. They may use the client.
type Hooks struct {
	// Call runs after each request to the cluster, with all its retries, in the goroutine and with the context of the caller. That
	// includes the client's own requests, but not its keep-alives, streams and long polls. It must return quickly, and not
	// use the client.
	Call func(ctx context.Context, call CallInfo)
	// SessionChanged gets [SessionValid] and [SessionUnconfirmed] when the session's validity begins and ends, [SessionNone]
	// when the session has expired, and [SessionClosed] when the client is closed.
	SessionChanged func(state SessionState)
	// MemberChanged gets the endpoint that the client uses from now on, beginning with the first.
	MemberChanged func(endpoint string)
	// ClusterChanged runs when the client follows a failover, a recovery or a replacement of its cluster.
	ClusterChanged func(change ClusterChange)
}

// CallInfo describes a request that has ended.
type CallInfo struct {
	// Method is the gRPC method, such as "oarlock.v1.Kv/Put".
	Method   string
	Start    time.Time
	Duration time.Duration
	// Err is nil or an [*Error].
	Err error
}

// ClusterChangeKind is the kind of a [ClusterChange].
type ClusterChangeKind string

// The kinds of changes. Each ends the session, and with it all holds. After a recovery or a replacement, watches end with
// [ErrCompacted], views read everything again, and writes that were under way end with [ErrUnknown].
const (
	ClusterFailover    ClusterChangeKind = "failover"    // Another site has taken over. The last writes may be lost.
	ClusterRecovery    ClusterChangeKind = "recovery"    // The cluster was restored from a backup, or forced to go on.
	ClusterReplacement ClusterChangeKind = "replacement" // A cluster with other data is at the given endpoints.
)

// ClusterChange describes the client's move to the successor of its cluster.
type ClusterChange struct {
	Kind ClusterChangeKind
	// Endpoint is the member at which the client has found the successor.
	Endpoint string
	// PreviousLineage and Lineage are empty for clusters of release 0.4. See [Config].Lineage.
	PreviousLineage, Lineage string
}

// hookRunner calls the hooks. Its methods for changes never wait, so the client may hold its mutexes.
type hookRunner struct {
	Hooks

	mu sync.Mutex
	// pending has the calls that have not returned. A goroutine runs while it is not empty.
	pending []func()
	member  string
	session SessionState
}

func (r *hookRunner) callEnded(ctx context.Context, method string, start time.Time, err *Error) {
	if r.Call != nil {
		r.Call(ctx, CallInfo{Method: strings.TrimPrefix(method, "/"), Start: start, Duration: time.Since(start), Err: err.orNil()})
	}
}

func (r *hookRunner) sessionChanged(state SessionState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.SessionChanged != nil && r.session != state && r.session != SessionClosed {
		r.session = state
		r.enqueueLocked(func() { r.SessionChanged(state) })
	}
}

func (r *hookRunner) memberChanged(endpoint string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.MemberChanged != nil && r.member != endpoint {
		r.member = endpoint
		r.enqueueLocked(func() { r.MemberChanged(endpoint) })
	}
}

func (r *hookRunner) clusterChanged(change ClusterChange) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ClusterChanged != nil {
		r.enqueueLocked(func() { r.ClusterChanged(change) })
	}
}

func (r *hookRunner) enqueueLocked(hook func()) {
	r.pending = append(r.pending, hook)
	if len(r.pending) == 1 {
		// Close does not wait for this goroutine, so a hook may close the client.
		go r.run()
	}
}

func (r *hookRunner) run() {
	r.mu.Lock()
	for len(r.pending) > 0 {
		hook := r.pending[0]
		r.mu.Unlock()
		hook()
		r.mu.Lock()
		r.pending = r.pending[1:]
	}
	r.mu.Unlock()
}
