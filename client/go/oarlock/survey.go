package oarlock

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	// surveyLimit is the longest wait for the answers of a survey, and the least time between two surveys.
	surveyLimit = time.Second
	// firstSurveyGrace is the wait for further given endpoints after the first has answered.
	firstSurveyGrace = 250 * time.Millisecond
	surveyInterval   = 5 * time.Second
)

// bind chooses the client's cluster from the answers of all given endpoints, and then tries the first of them that may be usable.
func (k *connector) bind() *Error {
	c := k.client
	given := c.members.all()
	finished := make(chan *identityProbe, len(given))
	var probes []*identityProbe
	for _, member := range given {
		probes = append(probes, c.startProbe(member, finished))
	}
	k.awaitFirstSurvey(probes, finished)
	err := k.chooseFirst(probes)

	first := -1
	if err == nil {
		first = k.firstCandidate(probes)
	}
	for i, p := range probes {
		if i == first {
			continue
		}
		// If there is a cluster to use, a probe that is still running is no failure.
		if failure := p.await(0); failure != nil && (err != nil || isClosed(p.done)) {
			k.noteUnreachable(p, failure)
		}
		p.close()
	}
	if err != nil {
		return err
	}
	return k.tryMember(probes[first])
}

// awaitFirstSurvey waits until most given endpoints agree, all are done, or the time is over.
func (k *connector) awaitFirstSurvey(probes []*identityProbe, finished <-chan *identityProbe) {
	// Only the running attempt uses the limit, and the binding's settings never change.
	k.firstSurveyLimit = min(max(2*k.firstSurveyLimit, surveyLimit), maxProbeTime)
	timeout := time.After(k.firstSurveyLimit)
	var answers []endpointAnswer
	for range probes {
		select {
		case p := <-finished:
			if p.err != nil || p.lacksCalls {
				continue
			}
			if answers = append(answers, p.answer()); len(answers) == 1 {
				timeout = time.After(firstSurveyGrace)
			}
			if k.binding.hasMajority(answers) {
				return
			}
		case <-timeout:
			return
		}
	}
}

// chooseFirst binds the client to a cluster, or says why that is not possible.
func (k *connector) chooseFirst(probes []*identityProbe) *Error {
	answered := slices.DeleteFunc(slices.Clone(probes), func(p *identityProbe) bool { return !p.hasAnswer() })
	if len(answered) == 0 {
		// An answer may arrive at this very moment.
		return cmp.Or(probes[0].await(0), newError(ErrNotProposed, "no member has answered in time"))
	}
	// A server that knows neither call has no say, unless there is no other.
	lacksCalls := func(p *identityProbe) bool { return p.lacksCalls }
	if current := slices.DeleteFunc(slices.Clone(answered), lacksCalls); len(current) > 0 {
		answered = current
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	position, _ := k.binding.choose(answersOf(answered), time.Now())
	if position >= 0 {
		if slices.ContainsFunc(answered, func(p *identityProbe) bool { return !mayBeSameCluster(p.identity, k.binding.own) }) {
			k.client.log().Warn("oarlock: the endpoints belong to different clusters", "using", answered[position].String(),
				"answers", fmt.Sprint(answered))
		}
		return nil
	}

	err := wrongCluster("the endpoints belong to different clusters: %v; correct them, or choose one with the setting lineage", answered)
	if pinned := k.binding.pinnedLineage; pinned != "" {
		err = wrongCluster("the endpoints do not show one cluster with the lineage %s: %v; correct them or the setting lineage", pinned, answered)
	}
	for _, p := range answered {
		k.client.members.noteUnusable(p.member, p.link)
	}
	k.client.warnOfRetry("oarlock: cannot choose a cluster", "error", err.Message)
	return err
}

// firstCandidate returns the position of the first probe that is still running, or whose member is usable.
func (k *connector) firstCandidate(probes []*identityProbe) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return max(0, slices.IndexFunc(probes, func(p *identityProbe) bool {
		if !isClosed(p.done) {
			return true
		}
		if p.err != nil {
			return false
		}
		// The decision is made on a copy, because only tryMember acts on it.
		trial := k.binding
		isUsable, _ := trial.check(p.answer())
		return isUsable
	}))
}

// survey asks the members at once, and follows the result. known is nil, or a probe that has its answer and stays the caller's.
func (k *connector) survey(members []*endpoint, known *identityProbe) {
	k.mu.Lock()
	isDue := time.Since(k.lastSurvey) >= surveyLimit
	if isDue {
		k.lastSurvey = time.Now()
	}
	k.mu.Unlock()
	if !isDue {
		return
	}

	var probes []*identityProbe
	for _, member := range members {
		p := known
		if known == nil || member != known.member {
			p = k.client.startProbe(member, nil)
			defer p.close()
		}
		probes = append(probes, p)
	}
	deadline := time.Now().Add(surveyLimit)
	var answered []*identityProbe
	for _, p := range probes {
		if p.await(time.Until(deadline)) == nil {
			answered = append(answered, p)
		} else {
			p.member.avoidAddressOf(p.link)
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	previous := k.binding.own
	if position, change := k.binding.choose(answersOf(answered), time.Now()); position >= 0 {
		k.adoptLocked(answered[position], change, previous)
	}
}

// surveyInBackground finds a failover at another site, and the end of an outage, while calls do not ask.
func (k *connector) surveyInBackground() {
	c := k.client
	for c.sleep(c.ctx, surveyInterval) {
		k.mu.Lock()
		// A client that is reconnecting learns from that when a short outage ends. A survey would open a connection to each
		// member, just when all clients of a restarted member reconnect.
		isMoving := k.isConnecting && time.Since(k.binding.leaderlessSince) < minOutage
		isInOutage := k.binding.isInOutage() && !isMoving
		k.mu.Unlock()
		if isInOutage {
			// This survey may end in a recovery or a replacement, which any member of the own cluster can prevent.
			k.survey(c.members.all(), nil)
		} else if members := c.members.acrossSites(); len(members) > 0 {
			k.survey(members, nil)
		}
	}
}

func answersOf(probes []*identityProbe) (answers []endpointAnswer) {
	for _, p := range probes {
		answers = append(answers, p.answer())
	}
	return answers
}
