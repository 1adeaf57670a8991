package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// evidence is what the clients know about the cause of each revision.
type evidence struct {
	changes       map[int64]operation   // acknowledged transactions, by the revision that they made
	revokes       map[int64][]operation // acknowledged revokes, which do not say whether they deleted keys
	watched       map[int64]watchedRevision
	grants        []model.EtcdRequest
	failedTxns    []operation
	failedRevokes []operation
	lastRevision  int64
}

// A watchedRevision has the events of one revision, from the watch that got them first.
type watchedRevision struct {
	events   []model.Event
	received time.Duration
}

// A writeLog replaces the WAL from which etcd's tests read the executed writes. Without these, the validator skips
// watches and old reads, and reports no error.
type writeLog struct {
	requests []model.EtcdRequest
	// The failed writes that have made a revision nevertheless, with that outcome.
	unanswered []porcupine.Operation
}

// rebuildLog finds the write that has made each revision.
//
// The log has only requests that clients have sent. Watches decide only which request made a revision that no
// response accounts for, so a lost or invented event cannot become a part of what is expected.
func rebuildLog(h history) (writeLog, error) {
	known := collectEvidence(h)

	// Grants make no revision, so it is enough that they precede the puts with their leases.
	writes := writeLog{requests: known.grants}
	state := emptyState(h)
	for _, grant := range known.grants {
		state, _ = state.Step(grant)
	}

	for revision := state.Revision + 1; revision <= known.lastRevision; revision++ {
		cause, err := known.takeCause(revision, state)
		if err != nil {
			return writeLog{}, err
		}
		state, _ = state.Step(cause.request)
		if state.Revision != revision {
			return writeLog{}, fmt.Errorf("the write that was acknowledged with revision %d changes nothing in etcd's model", revision)
		}

		writes.requests = append(writes.requests, cause.request)
		if cause.failed() {
			// The event takes the place of the response.
			executed := cause.recorded
			executed.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: revision}
			executed.Return = known.watched[revision].received.Nanoseconds()
			writes.unanswered = append(writes.unanswered, executed)
		}
	}
	return writes, nil
}

// resolveFailures returns the clients' reports without unknown outcomes: a failed request has happened if it is in the
// log, and otherwise not. That is one of the cases that the validator would try, so it hides no violation. Trying all
// of them doubles the validator's states with each failed write, and exhausts the memory.
func (w writeLog) resolveFailures(h history) []report.ClientReport {
	var reports []report.ClientReport
	for _, client := range h.clients {
		client.KeyValue = slices.DeleteFunc(slices.Clone(client.KeyValue), func(recorded porcupine.Operation) bool {
			return newOperation(recorded).failed()
		})
		reports = append(reports, client)
	}
	// A client takes a new id after each failure, so these are the last operations of their ids.
	return append(reports, report.ClientReport{KeyValue: w.unanswered})
}

func emptyState(h history) model.EtcdState {
	var operations []porcupine.Operation
	for _, client := range h.clients {
		operations = append(operations, client.KeyValue...)
	}
	return model.DeterministicModel(model.ModelKeys(operations)).Init().(model.EtcdState)
}

func collectEvidence(h history) *evidence {
	known := &evidence{
		changes: map[int64]operation{},
		revokes: map[int64][]operation{},
		watched: map[int64]watchedRevision{},
	}
	for op := range h.operations() {
		known.addOperation(op)
	}
	for response := range h.watchResponses() {
		known.addEvents(response)
	}
	return known
}

func (e *evidence) addOperation(op operation) {
	if op.failed() {
		switch op.request.Type {
		case model.Txn:
			e.failedTxns = append(e.failedTxns, op)
		case model.LeaseRevoke:
			e.failedRevokes = append(e.failedRevokes, op)
		}
		return
	}

	revision := op.response.Revision
	e.lastRevision = max(e.lastRevision, revision)
	switch {
	case op.isAcknowledgedChange():
		// Two changes with one revision fail the check of linearizability.
		e.changes[revision] = op
	case op.request.Type == model.LeaseRevoke:
		e.revokes[revision] = append(e.revokes[revision], op)
	case op.request.Type == model.LeaseGrant:
		e.grants = append(e.grants, op.request)
	}
}

func (e *evidence) addEvents(response *model.WatchResponse) {
	byRevision := map[int64][]model.Event{}
	for _, event := range response.Events {
		byRevision[event.Revision] = append(byRevision[event.Revision], event.Event)
	}
	for revision, events := range byRevision {
		e.lastRevision = max(e.lastRevision, revision)
		if first, found := e.watched[revision]; !found || response.Time < first.received {
			e.watched[revision] = watchedRevision{events, response.Time}
		}
	}
}

// takeCause returns the request that has made the revision from the state before it. It returns no request twice.
func (e *evidence) takeCause(revision int64, before model.EtcdState) (operation, error) {
	if change, found := e.changes[revision]; found {
		return change, nil
	}
	seen, found := e.watched[revision]
	if !found {
		return operation{}, fmt.Errorf("no watch has received revision %d", revision)
	}

	// A delete and a revoke can have the same event. Failed revokes come last, because the wrong choice of one would end
	// a lease that later puts need.
	revokes := e.revokes[revision]
	for _, candidates := range []*[]operation{&revokes, &e.failedTxns, &e.failedRevokes} {
		for i, candidate := range *candidates {
			if candidate.recorded.Call < seen.received.Nanoseconds() && causes(candidate.request, before, seen.events) {
				*candidates = slices.Delete(*candidates, i, i+1)
				return candidate, nil
			}
		}
	}
	return operation{}, fmt.Errorf("no request explains the events of revision %d, %v", revision, seen.events)
}

// causes reports whether the request changes the state as the events say.
func causes(request model.EtcdRequest, before model.EtcdState, events []model.Event) bool {
	after, _ := before.Step(request)
	changed := 0
	for i, key := range after.Keys {
		var change model.Event
		switch value := after.KeyValues[i]; {
		case value == nil && before.KeyValues[i] != nil:
			change = model.Event{Type: model.DeleteOperation, Key: key}
		case value != nil && value.ModRevision > before.Revision:
			change = model.Event{Type: model.PutOperation, Key: key, Value: value.Value}
		default:
			continue
		}
		if !slices.Contains(events, change) {
			return false
		}
		changed++
	}
	return changed == len(events)
}
