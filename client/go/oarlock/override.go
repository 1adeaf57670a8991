package oarlock

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

var healthsBestFirst = []Health{HealthPassing, HealthWarning, HealthDraining, HealthCritical}

// instanceWriter writes the record of a registered instance without undoing what an operator has done to it. Only the goroutine
// of its Ephemeral uses it.
type instanceWriter struct {
	// writtenUnder is the session of the last successful write.
	writtenUnder *session
	// sent has the value of that write, and those of later attempts. Any other value comes from an operator.
	sent map[string]bool
	// override is the operator's latest record. Only its health and reason count.
	override Instance
}

// noteWritten records that the key has the value, and belongs to the session.
func (w *instanceWriter) noteWritten(s *session, value []byte) {
	w.writtenUnder = s
	w.sent = map[string]bool{string(value): true}
}

// rewrite makes every write but the first. owners has the client's sessions to which the key may belong.
func (w *instanceWriter) rewrite(e *Ephemeral, s *session, owners []*session, own []byte) *Error {
	for {
		current, err := e.client.Get(e.ctx, e.key)
		var failure *Error
		isMissing := errors.Is(err, ErrNotFound)
		switch {
		case isMissing && s == w.writtenUnder:
			return rejection(codeNotFound, "%q is gone: an operator has deregistered it, or the session has just expired", e.key)
		case isMissing:
			// The instance registers again, which ends an override.
			w.override = Instance{}
		case errors.As(err, &failure):
			return failure
		case !slices.ContainsFunc(owners, func(owner *session) bool { return owner.id == current.Owner }):
			return rejection(pb.ErrorCode_KEY_EXISTS.String(), "somebody else has written the key %q", e.key)
		case !w.sent[string(current.Value)]:
			w.override, _ = decodeInstance("", current.Value)
		}
		value := w.lower(own)
		if current.Owner == s.id && bytes.Equal(current.Value, value) {
			w.noteWritten(s, value)
			return nil
		}
		w.sent[string(value)] = true
		unchanged := ModRevisionIs(e.key, Equal, current.ModRevision)
		result, failure := e.execute(s, Txn{If: []Condition{unchanged}, Then: []Op{opPutOwned(e.key, value, s.id)}})
		if failure != nil {
			return failure
		}
		if result.GetSucceeded() {
			w.noteWritten(s, value)
			return nil
		}
	}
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
