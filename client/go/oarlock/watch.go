package oarlock

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// EventType says whether a key was set or deleted.
type EventType string

// The types of events.
const (
	EventPut    EventType = "put"
	EventDelete EventType = "delete"
)

// Event is a change of a key. ModRevision is the revision of the change. A deletion has only that and Key.
type Event struct {
	Type EventType
	KeyValue
	// Previous is the key before the change, with [WithPrevious]. It is nil if the key did not exist, or that is compacted.
	Previous *KeyValue
}

// WatchOption is an option of [Client.Watch].
type WatchOption func(*watchSettings)

type watchSettings struct {
	start         uint64
	wantsPrevious bool
}

// WithPrevious makes each event have the key as it was before.
func WithPrevious() WatchOption {
	return func(s *watchSettings) { s.wantsPrevious = true }
}

// WithAfter begins the watch with the first change after a revision, such as that of [Client.Range].
func WithAfter(revision uint64) WatchOption {
	return func(s *watchSettings) { s.start = revision + 1 }
}

// Watch yields the changes of all keys that begin with a prefix: the events of one revision at a time, in order, and
// without gaps. Without [WithAfter] it begins when the loop has reached the cluster. It reads only as fast as the loop runs.
//
// It continues through outages. It ends with an error when the context ends, the client is closed, or the cluster refuses
// it. If the next changes are compacted, or the cluster was recovered or replaced, the error is [ErrCompacted]. Read
// the keys again then, or use [Client.Cache].
func (c *Client) Watch(ctx context.Context, prefix string, opts ...WatchOption) iter.Seq2[[]Event, error] {
	return c.watch(ctx, prefixRange(prefix), opts)
}

// WatchKey is like [Client.Watch] for exactly one key.
func (c *Client) WatchKey(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[[]Event, error] {
	return c.watch(ctx, singleKey(key), opts)
}

func (c *Client) watch(ctx context.Context, keys *pb.KeyRange, opts []WatchOption) iter.Seq2[[]Event, error] {
	var settings watchSettings
	for _, apply := range opts {
		apply(&settings)
	}
	epoch := c.epoch.Load()
	return func(yield func([]Event, error) bool) {
		create := &pb.WatchCreate{Range: keys, StartRevision: settings.start, WantPrevious: settings.wantsPrevious}
		var interrupted *Error
		err := c.watchFrames(ctx, epoch, create, func(frame *pb.WatchFrame) bool {
			for events := range byRevision(frame.GetEvents().GetEvents()) {
				if interrupted = c.interruption(ctx, nil); interrupted != nil || !yield(events, nil) {
					return false
				}
			}
			return true
		})
		if interrupted != nil {
			yield(nil, interrupted)
		} else if err != errStopStream {
			yield(nil, err)
		}
	}
}

// byRevision splits the events of a frame.
func byRevision(encoded []*pb.WatchEvent) iter.Seq[[]Event] {
	return func(yield func([]Event) bool) {
		var events []Event
		for i, change := range encoded {
			event := Event{Type: EventPut, KeyValue: decodeKeyValue(change.GetRecord())}
			if change.GetKind() == pb.WatchEvent_DELETE {
				event.Type = EventDelete
			}
			if change.GetPrevious() != nil {
				previous := decodeKeyValue(change.GetPrevious())
				event.Previous = &previous
			}
			events = append(events, event)
			if i+1 < len(encoded) && encoded[i+1].GetRecord().GetModRevision() == event.ModRevision {
				continue
			}
			if !yield(events) {
				return
			}
			events = nil
		}
	}
}

// watchFrames passes the frames of a watch to handle until that returns false. It resumes the watch at other members.
// epoch is the one to which the start revision belongs, if there is one.
func (c *Client) watchFrames(ctx context.Context, epoch *clusterEpoch, create *pb.WatchCreate, handle func(*pb.WatchFrame) bool) *Error {
	create.WatchId = 1
	create.Heartbeat = true
	start := create.StartRevision
	return stream[pb.WatchResponse]{
		method:  pb.Watch_Watch_FullMethodName,
		silence: heartbeatSilence,
		admit: func(current *clusterEpoch) *Error {
			if start == 0 {
				epoch = current
			}
			return epoch.admitOnly(current)
		},
		request: func() proto.Message {
			resumed := proto.CloneOf(create)
			resumed.StartRevision = start
			return &pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: resumed}}
		},
		handle: func(response *pb.WatchResponse) *Error {
			c.members.noteHeader(response.GetHeader())
			frame := response.GetFrame()
			switch {
			case response.GetRefused() != nil:
				return errorFromDetails(response.GetRefused())
			case frame.GetCancelled() != nil:
				return errorFromDetails(frame.GetCancelled().GetError())
			case frame == nil:
				return nil // a heartbeat
			case !handle(frame):
				return errStopStream
			}
			start = resumeAfter(start, frame)
			return nil
		},
	}.follow(ctx, c)
}

// resumeAfter returns the revision at which a watch resumes when a frame was delivered.
func resumeAfter(start uint64, frame *pb.WatchFrame) uint64 {
	switch kind := frame.GetKind().(type) {
	case *pb.WatchFrame_Created_:
		// A requested start stays, because before a resync the next revision is beyond the pages that are still to come.
		if start == 0 {
			return kind.Created.GetNextRevision()
		}
	case *pb.WatchFrame_Events_:
		return kind.Events.GetThroughRevision() + 1
	case *pb.WatchFrame_Progress_:
		return max(start, kind.Progress.GetThroughRevision()+1)
	case *pb.WatchFrame_Resync:
		if kind.Resync.GetLast() {
			return kind.Resync.GetRevision() + 1
		}
	}
	return start
}
