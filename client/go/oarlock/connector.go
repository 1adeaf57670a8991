package oarlock

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// maxBalancers is the largest number of given endpoints that may be load balancers. A longer list names the members.
	maxBalancers = 2
	// redialInterval is the time between two connections to a load balancer that is silent.
	redialInterval = 200 * time.Millisecond
)

// connector makes the client's links. It lets the client use only members of the cluster to which it is bound. One attempt runs
// at a time, and all calls and streams wait for it.
type connector struct {
	client *Client

	// mu is taken before the mutexes of the client, its session and its members. It is never held during a call.
	mu           sync.Mutex
	binding      clusterBinding
	pause        failoverPause
	isConnecting bool
	// outcome reports a new link, or the end of an attempt.
	outcome signal
	// failure is the error of the last attempt, until there is a link.
	failure *Error
	// skipped is the last member that was skipped since there was a link. Its error says more than that of a silent member.
	skipped      *endpoint
	skippedError *Error
	// firstSurveyLimit grows while no given endpoint has ever answered.
	firstSurveyLimit time.Duration
	lastSurvey       time.Time
}

// use returns the link to the member in use, which the caller must pass to memberSet.done. If there is none, it waits for one
// attempt to connect, but at most until the deadline, if there is one, or until stop is closed.
func (k *connector) use(ctx context.Context, deadline time.Time, stop <-chan struct{}) (*link, *Error) {
	members := k.client.members
	for {
		if l := members.use(); l != nil {
			return l, nil
		}
		k.mu.Lock()
		hasLink := members.current.Load() != nil
		if !hasLink && !k.isConnecting {
			k.isConnecting = k.client.spawn(k.connect)
		}
		isConnecting := k.isConnecting
		outcome := k.outcome.wait()
		k.mu.Unlock()
		if hasLink {
			continue
		}
		if !isConnecting {
			return nil, closedError("the client")
		}

		var timeout <-chan time.Time
		if !deadline.IsZero() {
			timeout = time.After(time.Until(deadline))
		}
		select {
		case <-outcome:
		case <-timeout:
		case <-ctx.Done():
		case <-stop:
		}
		k.mu.Lock()
		failure := k.failure
		k.mu.Unlock()
		if failure != nil {
			// Callers may change the error that they get.
			own := *failure
			return nil, &own
		}
		if !isClosed(outcome) {
			return nil, newError(ErrNotProposed, "cannot connect: no member has answered in time%s", proxyAdvice(members.all()...))
		}
	}
}

// connect makes one attempt, at the end of the pause.
func (k *connector) connect() {
	c := k.client
	k.mu.Lock()
	wait := time.Until(k.pause.end)
	k.mu.Unlock()
	select {
	case <-time.After(wait):
	case <-c.transportCtx.Done():
	}

	k.mu.Lock()
	k.pause.begin(&c.config)
	isBound := k.binding.own != nil
	hasFailed := k.failure != nil
	k.mu.Unlock()
	var err *Error
	switch {
	case c.members.current.Load() != nil:
		// A late answer or a survey has brought a link.
	case isBound:
		member := c.members.next()
		if hasFailed && member.isGiven && len(c.members.given) <= maxBalancers {
			ctx, cancel := context.WithCancel(c.ctx)
			defer cancel()
			c.spawn(func() { k.redial(ctx, member) })
		}
		err = k.tryMember(c.startProbe(member, nil))
	default:
		err = k.bind()
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.isConnecting = false
	if err != nil && c.members.current.Load() == nil {
		k.failure = err
		if err.unreachable && k.skipped != nil {
			k.failure = wrongCluster("%s; also: %s", k.skippedError.Message, err.Message)
		}
	}
	k.outcome.notify()
}

// tryMember waits briefly for a probe, and uses its link if the rules allow that. It closes the probe.
func (k *connector) tryMember(p *identityProbe) *Error {
	c := k.client
	limit := firstAttemptTimeout
	if s := c.session.Load(); s != nil {
		// The client must get past several silent members before its session is in doubt.
		limit = min(max(s.timeout/6, limit/4), limit)
	}
	if err := p.await(limit); err != nil {
		k.noteUnreachable(p, err)
		// The network may be slow, so a late answer still counts if no other member has been faster.
		k.useLateAnswer(p)
		return err
	}
	defer p.close()
	return k.useProbe(p)
}

// useLateAnswer waits for a probe in the background, and closes it.
func (k *connector) useLateAnswer(p *identityProbe) {
	k.client.spawnOrRun(func() {
		defer p.close()
		if p.await(maxProbeTime) == nil {
			k.useProbe(p)
		}
	})
}

// redial opens further connections to a silent endpoint, as long as that may save the session's holds. A load balancer sends each
// connection to any of its members, also to a frozen one, so one attempt a second would lose a lock now and then.
func (k *connector) redial(ctx context.Context, member *endpoint) {
	c := k.client
	for c.sleep(ctx, redialInterval) {
		s := c.session.Load()
		if c.members.current.Load() != nil || s == nil || bootTime() >= time.Duration(s.validUntil.Load()) {
			return
		}
		k.useLateAnswer(c.startProbe(member, nil))
	}
}

// useProbe uses the link of a probe with an answer, if its member is usable and the client needs it.
func (k *connector) useProbe(p *identityProbe) *Error {
	k.mu.Lock()
	previous := k.binding.own
	isUsable, change := k.binding.check(p.answer())
	if isUsable {
		defer k.mu.Unlock()
		k.adoptLocked(p, change, previous)
		return nil
	}
	err := k.skipLocked(p)
	k.mu.Unlock()

	// Only a given endpoint can show the successor of the client's cluster.
	if p.member.isGiven {
		k.survey(k.client.members.all(), p)
	}
	return err
}

// skipLocked records that a member is not one of the client's cluster, and returns the error that says so.
func (k *connector) skipLocked(p *identityProbe) *Error {
	advice := "check the endpoints and the members' client URLs, or restart the program to use that cluster"
	if k.binding.pinnedLineage != "" {
		advice = "check the endpoints, the members' client URLs and the setting lineage"
	}
	err := wrongCluster("%v, but the client's cluster has %s; %s", p, describeCluster(k.binding.own), advice)
	k.binding.noteFailure(time.Now())
	k.client.members.noteUnusable(p.member, p.link)
	k.skipped = p.member
	k.skippedError = err
	if p.member.warning != err.Message {
		p.member.warning = err.Message
		k.client.log().Warn("oarlock: skipping a member that is behind, or of another cluster", "error", err.Message)
	}
	return err
}

func (k *connector) noteUnreachable(p *identityProbe, err *Error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	// The late answer of an earlier probe may have ended the outage.
	if k.client.members.current.Load() == nil {
		k.binding.noteFailure(time.Now())
	}
	k.client.members.noteUnusable(p.member, p.link)
	if k.skipped == p.member {
		k.skipped = nil
	}
	k.client.logFailover(p.member, err)
}

// adoptLocked follows a decision for the member of a probe. Without a change of the cluster, a link that is in use stays.
func (k *connector) adoptLocked(p *identityProbe, change ClusterChangeKind, previous *clusterIdentity) {
	if change != "" {
		k.changeClusterLocked(p, change, previous)
	}
	if k.client.members.current.Load() == nil && p.link.epoch == nil {
		k.approveLocked(p)
		k.moveToLocked(p.link)
	}
}

// approveLocked prepares the link of a usable member for calls.
func (k *connector) approveLocked(p *identityProbe) {
	if !isUnknown(p.identity) {
		p.link.expectedCluster = fmt.Sprintf("%s/%d", p.identity.Lineage, p.identity.ClusterId)
	}
	p.link.epoch = k.client.epoch.Load()
	p.link.replaceAt = k.pause.end
}

func (k *connector) moveToLocked(l *link) {
	k.client.members.moveTo(l)
	if s := k.client.session.Load(); s != nil {
		k.client.spawn(func() { s.keepAliveOnArrival(l) })
	}
	k.failure = nil
	k.skipped = nil
	k.outcome.notify()
	k.client.hooks.memberChanged(l.member.String())
}

// changeClusterLocked ends all that belongs to the previous cluster. That must happen before a link to the next one is in use.
func (k *connector) changeClusterLocked(p *identityProbe, change ClusterChangeKind, previous *clusterIdentity) {
	c := k.client
	if change != ClusterFailover {
		next := &clusterEpoch{replacements: c.epoch.Load().replacements}
		if change == ClusterReplacement {
			next.replacements++
		}
		c.epoch.Store(next)
		c.members.forgetDiscovered()
	}
	c.log().Warn("oarlock: the cluster has changed", "kind", change, "endpoint", p.member.String(),
		"before", describeCluster(previous), "now", describeCluster(p.identity))
	c.hooks.clusterChanged(ClusterChange{
		Kind:            change,
		Endpoint:        p.member.String(),
		PreviousLineage: previous.Lineage,
		Lineage:         p.identity.Lineage,
	})

	// Under the mutex, a session that is being opened is either seen here, or sees the new epoch.
	c.mu.Lock()
	s := c.session.Load()
	c.mu.Unlock()
	if s != nil && (change != ClusterFailover || s.clusterID != p.identity.ClusterId) {
		s.expire()
	}
	c.members.closeApproved()
}

// fail stops using a link after an error, and reports whether it was still in use.
func (k *connector) fail(l *link, reason *Error) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	wasInUse := k.client.members.fail(l, reason)
	if wasInUse && !reason.isWrongCluster() {
		k.binding.noteFailure(time.Now())
	}
	return wasInUse
}

// clusterEpoch is the time between two recoveries or replacements. Revisions, sessions and the log time are valid only within it.
type clusterEpoch struct {
	// replacements counts those before the epoch. Fencing tokens are comparable while it stays the same.
	replacements int
	logTime      logClock
	level        knownLevel
}

// admitOnly refuses any other epoch.
func (e *clusterEpoch) admitOnly(other *clusterEpoch) *Error {
	if other != e {
		return newEpochError()
	}
	return nil
}
