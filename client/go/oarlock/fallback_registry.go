package oarlock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// catchUpTimeout is the time for which a write waits for the watch to report a change. It outlasts a silent member.
const catchUpTimeout = 2 * heartbeatSilence

var healthsBestFirst = []Health{HealthPassing, HealthWarning, HealthDraining, HealthCritical}

// recordChange is a new state of an instance's key. The record is empty if the key is absent.
type recordChange struct {
	revision uint64
	record   KeyValue
	// deletion is the event that has removed the key. It is nil if the key was only found missing, as after a compaction.
	deletion *pb.WatchEvent
}

// ownedValue is the content of a write.
type ownedValue struct {
	owner uint64
	value string
}

// instanceWriter is the keyProtocol of a Registration below level 6. It does not undo what an operator has done to the record: it
// watches the key, and writes only on the condition that it has seen the latest change.
type instanceWriter struct {
	changes   chan keyChange
	stopWatch context.CancelFunc
	// epoch is the one to which the revisions and the watch belong.
	epoch *clusterEpoch
	// known is the state of the key at the revision seen.
	known KeyValue
	seen  uint64
	// unconfirmed has the writes since then that may have succeeded without a response.
	unconfirmed map[ownedValue]bool
	// missingOwner is the session that owned the key before it was found missing for an unknown reason; otherwise zero.
	missingOwner uint64
	// isReplaced is true while the key has the record of another process.
	isReplaced bool
	// override is the operator's latest record. Only its health and reason count.
	override Instance
}

// chooseFallback sets the fallback if the cluster needs it: at the first write, or when it has taken the place of one of level 6.
// A registration that has used the fallback stays with it.
func (w *serverRegistration) chooseFallback(ctx context.Context, c *Client) *Error {
	if w.fallback != nil {
		return nil
	}
	if needsFallback, err := c.needsFallback(ctx); err != nil || !needsFallback {
		return err
	}
	w.fallback = &instanceWriter{unconfirmed: map[ownedValue]bool{}}
	if w.session != nil {
		w.fallback.epoch = w.session.epoch
		w.fallback.known.Owner = w.session.id
	}
	return nil
}

func (w *instanceWriter) create(ctx context.Context, e *Ephemeral, s *session, options *pb.WriteOptions) (*pb.Header, *Error) {
	header, err := plainKey{}.create(ctx, e, s, options)
	if err == nil {
		w.noteWritten(e, s, e.value, header.GetRevision())
	} else if predecessor := e.writers.current; err.Kind == ErrUnknown && predecessor != nil {
		// The earlier registration must not take this write for an operator's.
		if earlier, ok := predecessor.protocol.(*serverRegistration); ok && earlier.fallback != nil {
			earlier.fallback.unconfirmed[ownedValue{s.id, string(e.value)}] = true
		}
	}
	return header, err
}

// startWatch watches the key after the revision seen, and ends an earlier watch.
func (w *instanceWriter) startWatch(e *Ephemeral) {
	if w.stopWatch != nil {
		w.stopWatch()
	}
	var ctx context.Context
	ctx, w.stopWatch = context.WithCancel(e.ctx)
	changes := make(chan keyChange)
	w.changes = changes
	after := w.seen
	epoch := w.epoch
	deliver := func(change recordChange) {
		select {
		case changes <- func() bool { return w.apply(e, change) }:
		case <-ctx.Done():
		}
	}
	e.client.spawn(func() { e.client.watchRecord(ctx, epoch, e.key, after, deliver) })
}

// noteWritten records a successful write.
func (w *instanceWriter) noteWritten(e *Ephemeral, s *session, value []byte, revision uint64) {
	// A cluster that was founded anew has lower revisions.
	needsWatch := w.seen == 0 || revision <= w.seen
	w.known = KeyValue{Value: value, Owner: s.id, ModRevision: revision}
	w.seen = revision
	w.epoch = s.epoch
	w.unconfirmed = map[ownedValue]bool{}
	if needsWatch {
		w.startWatch(e)
	}
}

// watchRecord delivers the changes of a key after a revision, until the context or the epoch ends.
func (c *Client) watchRecord(ctx context.Context, epoch *clusterEpoch, key string, after uint64, deliver func(recordChange)) {
	send := func(change recordChange) {
		after = change.revision
		deliver(change)
	}
	var resync KeyValue
	handle := func(frame *pb.WatchFrame) bool {
		if frame.GetCreated() != nil {
			resync = KeyValue{}
		}
		for _, event := range frame.GetEvents().GetEvents() {
			change := recordChange{revision: event.GetRecord().GetModRevision()}
			if event.GetKind() == pb.WatchEvent_DELETE {
				change.deletion = event
			} else {
				change.record = decodeKeyValue(event.GetRecord())
			}
			send(change)
		}
		for _, record := range frame.GetResync().GetRecords() {
			resync = decodeKeyValue(record)
		}
		if frame.GetResync().GetLast() {
			send(recordChange{revision: frame.GetResync().GetRevision(), record: resync})
			resync = KeyValue{}
		}
		return true
	}
	for {
		create := &pb.WatchCreate{Range: singleKey(key), StartRevision: after + 1, Resync: true}
		err := c.watchFrames(ctx, epoch, create, handle)
		if err.newEpoch || c.interruption(ctx, nil) != nil {
			return
		}
		c.warnOfRetry("oarlock: cannot watch the record of an instance; trying again", "key", key, "error", err.Message)
		c.sleep(ctx, retryPause)
	}
}

// apply takes a change in, and reports whether it is new. It ends the Ephemeral if the instance is deregistered.
func (w *instanceWriter) apply(e *Ephemeral, change recordChange) bool {
	if change.revision <= w.seen {
		return false
	}
	record := change.record
	switch {
	case w.isReplaced:
		// These changes concern the other process. When its record is gone, the instance returns.
		w.isReplaced = record.ModRevision != 0 && !w.unconfirmed[ownedValue{record.Owner, string(record.Value)}]
	case change.deletion != nil && change.deletion.GetCause() == pb.WatchEvent_REQUEST:
		e.end(deregisteredError(e.key))
	case change.deletion == nil && record.ModRevision == 0:
		// The history has a gap, so the next write must find out why the key is missing.
		w.missingOwner = cmp.Or(w.known.Owner, w.missingOwner)
	case record.ModRevision <= w.seen:
		// The key has ended with its session, or a resync shows an old record: a failover may have lost later writes.
	case w.unconfirmed[ownedValue{record.Owner, string(record.Value)}]:
		// The client's own write has succeeded after all.
	case record.Owner == w.known.Owner && record.Owner != 0:
		// An operator's change keeps the owner.
		w.override, _ = decodeInstance("", record.Value)
	default:
		w.isReplaced = true
		w.missingOwner = 0
		e.warnOfReplacement()
	}
	if record.ModRevision != w.known.ModRevision {
		clear(w.unconfirmed)
	}
	w.known = record
	w.seen = change.revision
	return true
}

// rewrite makes every write but the first.
func (w *instanceWriter) rewrite(e *Ephemeral, s *session, own []byte) *Error {
	if w.epoch != s.epoch {
		if err := w.enterEpoch(e, s); err != nil {
			return err
		}
	}
	for {
		if w.missingOwner == s.id {
			return w.endIfSessionLives(e, s)
		}
		value := w.lower(own)
		txn := Txn{If: []Condition{ModRevisionIs(e.key, Equal, w.known.ModRevision)}}
		// An unchanged record causes no event; the transaction then only confirms what is known.
		isChange := !w.isReplaced && (w.known.Owner != s.id || !sameInstance(w.known.Value, value))
		if isChange {
			txn.Then = []Op{opPutOwned(e.key, value, s.id)}
		}
		response, err := e.execute(s, txn)
		switch {
		case err != nil:
			if isChange {
				w.unconfirmed[ownedValue{s.id, string(value)}] = true
			}
			return err
		case response.GetResult().GetSucceeded() && w.isReplaced:
			return replacedError(e.key)
		case response.GetResult().GetSucceeded():
			if isChange {
				w.noteWritten(e, s, value, response.GetHeader().GetRevision())
			}
			return nil
		}
		if err := w.catchUp(e, s); err != nil {
			return err
		}
	}
}

// enterEpoch reads the record after a recovery or a replacement, and watches it from there. An operator's override stays.
func (w *instanceWriter) enterEpoch(e *Ephemeral, s *session) *Error {
	change, err := e.client.readRecord(s.ctx, e.key)
	if err != nil {
		return err
	}
	isOwn := !w.isReplaced && w.epoch.replacements == s.epoch.replacements && change.record.Owner == w.known.Owner
	w.isReplaced = change.record.ModRevision != 0 && !isOwn
	w.epoch = s.epoch
	w.known = change.record
	w.seen = change.revision
	w.missingOwner = 0
	clear(w.unconfirmed)
	w.startWatch(e)
	return nil
}

func (c *Client) readRecord(ctx context.Context, key string) (recordChange, *Error) {
	request := &pb.RangeRequest{Range: singleKey(key), Options: new(pb.ReadOptions)}
	response := new(pb.RangeResponse)
	if err := c.read(ctx, pb.Kv_Range_FullMethodName, request, request.Options, response); err != nil {
		return recordChange{}, err
	}
	change := recordChange{revision: response.GetHeader().GetRevision()}
	for _, record := range response.GetRecords() {
		change.record = decodeKeyValue(record)
	}
	return change, nil
}

// endIfSessionLives ends the Ephemeral if the session has outlived its key, which only a deregistration explains. It never
// returns nil.
func (w *instanceWriter) endIfSessionLives(e *Ephemeral, s *session) *Error {
	response := new(pb.KeepAliveResponse)
	err := e.client.read(s.ctx, pb.Sessions_KeepAlive_FullMethodName, &pb.KeepAliveRequest{Session: s.id}, nil, response)
	if s.endIfGone(response.GetHeader(), err) || response.GetValidForMs() == 0 {
		return cmp.Or(err, newError(ErrNotProposed, "the cluster has not confirmed the session"))
	}
	reason := deregisteredError(e.key)
	e.end(reason)
	return reason
}

// catchUp takes in a change that has made a write fail.
func (w *instanceWriter) catchUp(e *Ephemeral, s *session) *Error {
	select {
	case apply := <-w.changes:
		apply()
	case <-time.After(catchUpTimeout):
		// The change is not in the history that the watch follows, for example because the cluster was founded anew.
		change, err := e.client.readRecord(e.ctx, e.key)
		if err != nil {
			return err
		}
		if change.revision <= w.seen {
			w.known = KeyValue{}
			w.seen = 0
		}
		w.apply(e, change)
		w.startWatch(e)
	case <-s.ctx.Done():
		return e.client.interruption(s.ctx, nil)
	case <-e.ctx.Done():
	}
	return e.client.interruption(e.ctx, nil)
}

// lower returns the instance's own record, with the operator's health if that is worse.
func (w *instanceWriter) lower(own []byte) []byte {
	record, _ := decodeInstance("", own)
	if slices.Index(healthsBestFirst, w.override.Health) <= slices.Index(healthsBestFirst, record.Health) {
		return own
	}
	record.Health = w.override.Health
	record.HealthReason = w.override.HealthReason
	// Encoding cannot fail for a record that was just decoded.
	lowered, _ := json.Marshal(record)
	return lowered
}

// sameInstance reports whether a stored record, which another program may have encoded, equals one that this client has.
func sameInstance(stored, own []byte) bool {
	record, _ := decodeInstance("", stored)
	encoded, _ := json.Marshal(record)
	return bytes.Equal(encoded, own)
}
