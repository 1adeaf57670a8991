package oarlock

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// view is the common part of the local copies that follow the cluster: Cache, Service and Routes.
type view struct {
	client     *Client
	kind, name string
	stop       context.CancelFunc
	done       chan struct{}
	confirmed  atomic.Int64 // on the clock of bootTime

	mu       sync.RWMutex // also protects the content of the embedding type
	revision uint64
	changed  signal
	err      *Error
}

// start runs follow until it fails, or until the view or the client is closed.
func (v *view) start(c *Client, kind, name string, follow func(context.Context) *Error) {
	v.client = c
	v.kind = kind
	v.name = name
	c.mu.Lock()
	c.views[v] = struct{}{}
	c.mu.Unlock()

	subject := "the " + kind
	ctx, stop := context.WithCancel(c.ctx)
	v.stop = stop
	v.done = make(chan struct{})
	c.spawnOrRun(func() {
		defer close(v.done)
		defer stop()
		err := follow(ctx)
		if ctx.Err() != nil {
			err = closedError(subject)
		} else if v.Revision() != 0 {
			c.log().Warn("oarlock: "+subject+" no longer follows the cluster", "error", err.Message)
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		v.err = err
		v.changed.notify()
	})
}

func (v *view) confirm() { v.confirmed.Store(int64(bootTime())) }

// Age returns the time since the cluster last confirmed or changed the copy. It stays within a few seconds while the cluster is
// reachable and has a leader, and grows otherwise.
func (v *view) Age() time.Duration {
	confirmed := time.Duration(v.confirmed.Load())
	return bootTime() - confirmed
}

// Revision returns the revision of the latest change that the copy has, or of its first read.
func (v *view) Revision() uint64 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.revision
}

// Changed returns a channel that is closed at the next change. Call it before you read, so that you miss no change. Once Err
// returns an error, the channel is always closed.
func (v *view) Changed() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.err != nil {
		return v.done
	}
	return v.changed.wait()
}

// Err returns nil while the copy follows the cluster, also during an outage. Otherwise it returns the reason why the copy has
// stopped for good: [ErrClosed], or a refusal by the cluster, such as a revoked permission. The last content stays readable.
func (v *view) Err() error {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.err.orNil()
}

// Close stops following the cluster. It always returns nil, and may be called more than once.
func (v *view) Close() error {
	v.stop()
	<-v.done
	v.client.mu.Lock()
	defer v.client.mu.Unlock()
	delete(v.client.views, v)
	return nil
}

// prefixView is a copy of the keys with a prefix, each decoded as a T.
type prefixView[T any] struct {
	view
	// decode reports false for a key that is to be left out.
	decode  func(KeyValue) (T, bool)
	entries map[string]T
	// beforeChange, if set, is called under the mutex before an entry changes.
	beforeChange func(key string, change entryChange)
}

// entryChange says why an entry of a prefixView changes.
type entryChange int

const (
	entryWritten entryChange = iota // somebody has set or deleted the key, or closed its session
	entryLost                       // its session has expired, or it is missing after a gap in the history
)

func (v *prefixView[T]) announceLocked(key string, change entryChange) {
	if v.beforeChange != nil {
		v.beforeChange(key, change)
	}
}

// open reads the keys, and then follows them in the background.
func (v *prefixView[T]) open(ctx context.Context, c *Client, kind, name, prefix string) error {
	defer c.readiness.awaitView()()
	epoch, err := v.load(ctx, c, prefix)
	if err != nil {
		return err
	}
	v.start(c, kind, name, func(ctx context.Context) *Error { return v.follow(ctx, prefix, epoch) })
	return nil
}

// load replaces the content with the current keys, whose revision may be lower. It returns the epoch in which it has begun.
func (v *prefixView[T]) load(ctx context.Context, c *Client, prefix string) (*clusterEpoch, *Error) {
	epoch := c.epoch.Load()
	records, revision, err := c.readRange(ctx, prefix)
	if err != nil {
		return nil, err
	}
	entries := make(map[string]T, len(records))
	for _, record := range records {
		v.store(entries, record)
	}
	v.replace(entries, revision)
	return epoch, nil
}

// follow applies the changes of the keys. It reads all keys again whenever the content is not from the client's epoch.
func (v *prefixView[T]) follow(ctx context.Context, prefix string, epoch *clusterEpoch) *Error {
	for {
		var err *Error
		if epoch != v.client.epoch.Load() {
			// The views take turns, as they do when their streams open.
			if !v.client.takeSlot(ctx, v.client.openingStreams, time.Time{}) {
				return v.client.interruption(ctx, nil)
			}
			epoch, err = v.load(ctx, v.client, prefix)
			<-v.client.openingStreams
		}
		if err == nil {
			err = v.watch(ctx, prefix, epoch)
		}
		if !err.newEpoch && !err.temporary() {
			return err
		}
	}
}

func (v *prefixView[T]) watch(ctx context.Context, prefix string, epoch *clusterEpoch) *Error {
	// A resync replaces the content only when all its pages are there.
	resync := map[string]T{}
	create := &pb.WatchCreate{Range: prefixRange(prefix), StartRevision: v.Revision() + 1, Resync: true}
	return v.client.watchFrames(ctx, epoch, create, func(frame *pb.WatchFrame) bool {
		switch kind := frame.GetKind().(type) {
		case *pb.WatchFrame_Created_:
			// This confirms nothing, because a member that is cut off creates watches, too.
			clear(resync)
		case *pb.WatchFrame_Progress_:
			v.confirm()
		case *pb.WatchFrame_Events_:
			v.apply(kind.Events)
		case *pb.WatchFrame_Resync:
			for _, record := range kind.Resync.GetRecords() {
				v.store(resync, decodeKeyValue(record))
			}
			if kind.Resync.GetLast() {
				v.replace(resync, kind.Resync.GetRevision())
				resync = map[string]T{}
			}
		}
		return true
	})
}

func (v *prefixView[T]) store(entries map[string]T, record KeyValue) {
	if entry, ok := v.decode(record); ok {
		entries[record.Key] = entry
	} else {
		delete(entries, record.Key)
	}
}

func (v *prefixView[T]) apply(events *pb.WatchFrame_Events) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, event := range events.GetEvents() {
		key := string(event.GetRecord().GetKey())
		change := entryWritten
		if event.GetCause() == pb.WatchEvent_EXPIRED {
			change = entryLost
		}
		v.announceLocked(key, change)

		if event.GetKind() == pb.WatchEvent_DELETE {
			delete(v.entries, key)
		} else {
			v.store(v.entries, decodeKeyValue(event.GetRecord()))
		}
	}
	v.revision = events.GetThroughRevision()
	v.confirm()
	v.changed.notify()
}

func (v *prefixView[T]) replace(entries map[string]T, revision uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for key := range v.entries {
		v.announceLocked(key, entryLost)
	}
	for key := range entries {
		v.announceLocked(key, entryWritten)
	}

	v.confirm()
	v.entries = entries
	v.revision = revision
	v.changed.notify()
}

// sorted returns the entries in the order of their keys.
func (v *prefixView[T]) sorted() []T {
	v.mu.RLock()
	defer v.mu.RUnlock()
	entries := make([]T, 0, len(v.entries))
	for _, key := range slices.Sorted(maps.Keys(v.entries)) {
		entries = append(entries, v.entries[key])
	}
	return entries
}

// Cache is a read-only copy of the keys with a prefix, which follows the cluster. It always shows the keys of one revision,
// and keeps them during an outage. It is safe for concurrent use. Do not modify the values that it returns.
type Cache struct{ prefixView[KeyValue] }

// Cache reads the keys that begin with a prefix, and follows their changes until Close. The context limits only the first read.
func (c *Client) Cache(ctx context.Context, prefix string) (*Cache, error) {
	cache := new(Cache)
	cache.decode = func(record KeyValue) (KeyValue, bool) { return record, true }
	if err := cache.open(ctx, c, "cache", prefix, prefix); err != nil {
		return nil, err
	}
	return cache, nil
}

// Get returns a key, whose name includes the prefix, and reports whether it exists.
func (c *Cache) Get(key string) (KeyValue, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	record, ok := c.entries[key]
	return record, ok
}

// All returns all keys, in order.
func (c *Cache) All() []KeyValue { return c.sorted() }

// Len returns the number of keys.
func (c *Cache) Len() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.entries)
}
