package oarlock

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Parts of a queue. Each key is PATH/PART/ID; proto/oarlock/v1/queue.proto lists them all.
const (
	queueItems   = "items"   // the content; the id is the priority and a number from the cluster
	queueClaims  = "claims"  // the worker, owned by its session
	queueDelayed = "delayed" // the content of an item that is not due yet
	queueDead    = "dead"    // the content of an item that was set aside

	defaultAttempts     = 3
	defaultItemPriority = 100
)

// Queue is a work queue, which shares its items with "oarlock queue" and the other clients. It suits hundreds of important items
// a second, and is safe for concurrent use.
//
// A worker claims an item, works on it, and completes it. The claim lasts as long as the client's session, so there is nothing to
// renew. If the worker dies, the item can be claimed again, and has one attempt less. An item without attempts is set aside as
// dead. Use the command line to list, revive and discard items.
//
// Work on an item may begin more than once. So write its results with [QueueItem.Complete], or guard them with the item.
type Queue struct {
	client   *Client
	path     string
	attempts uint32
	worker   string
}

// QueueOption is an option of [Client.Queue].
type QueueOption func(*Queue)

// WithAttempts sets the number of attempts after which this worker sets an item aside. It is at least 1; the default is 3.
func WithAttempts(attempts int) QueueOption {
	return func(q *Queue) { q.attempts = attemptLimit(attempts) }
}

func attemptLimit(attempts int) uint32 { return uint32(min(max(attempts, 1), math.MaxInt32)) }

// WithWorkerName names the worker in the output of "oarlock queue ls". The default is the host name and the process id.
func WithWorkerName(name string) QueueOption {
	return func(q *Queue) { q.worker = name }
}

// Queue returns the queue whose keys begin with a path, such as "/queues/mail". It does not use the network.
func (c *Client) Queue(path string, opts ...QueueOption) *Queue {
	q := &Queue{client: c, path: strings.TrimRight(path, "/"), attempts: defaultAttempts, worker: processDescription()}
	for _, apply := range opts {
		apply(q)
	}
	return q
}

func (q *Queue) key(part, id string) string { return q.path + "/" + part + "/" + id }

// ItemOption is an option of [Queue.Put]. Every [WriteOption] is one, too.
type ItemOption interface{ applyToItem(*itemSettings) }

type itemSettings struct {
	priority uint8
	delay    time.Duration
	write    []WriteOption
}

type itemOption func(*itemSettings)

func (o itemOption) applyToItem(s *itemSettings)  { o(s) }
func (o WriteOption) applyToItem(s *itemSettings) { s.write = append(s.write, o) }

// WithItemPriority sets the priority of an item. Items with a lower number are claimed first; the default is 100.
func WithItemPriority(priority uint8) ItemOption {
	return itemOption(func(s *itemSettings) { s.priority = priority })
}

// WithDelay keeps an item from workers for this time, by the clocks of the members. It gets another id when it is due.
func WithDelay(delay time.Duration) ItemOption {
	return itemOption(func(s *itemSettings) { s.delay = delay })
}

// Put adds an item exactly once, and returns its id. Items of one priority are claimed in the order in which they were put.
func (q *Queue) Put(ctx context.Context, payload []byte, opts ...ItemOption) (id string, err error) {
	settings := itemSettings{priority: defaultItemPriority}
	for _, option := range opts {
		option.applyToItem(&settings)
	}
	if needsFallback, err := q.client.needsFallback(ctx); err != nil {
		return "", err
	} else if needsFallback {
		return q.putAsKeys(ctx, payload, settings)
	}

	request := &pb.PutItemRequest{
		Path:     q.path,
		Payload:  payload,
		Priority: proto.Uint32(uint32(settings.priority)),
		DelayMs:  wholeMilliseconds(settings.delay),
		Options:  new(pb.WriteOptions),
	}
	response := new(pb.PutItemResponse)
	if err := q.client.writeWith(ctx, pb.Queues_Put_FullMethodName, request, request.Options, response, settings.write); err != nil {
		return "", err
	}
	if response.GetId() == "" {
		return "", missingItemID()
	}
	return response.GetId(), nil
}

func missingItemID() *Error {
	return newError(ErrUnknown, "the cluster has not kept the id of the item, or its idempotency key belongs to another write")
}

// wholeMilliseconds rounds up, because zero milliseconds mean none or the default.
func wholeMilliseconds(duration time.Duration) uint64 {
	if duration <= 0 {
		return 0
	}
	return uint64((duration - 1).Milliseconds()) + 1
}

// OpPut returns an operation that adds an item with the default priority, for a [Txn], or for [QueueItem.Complete] of an
// item in another queue.
func (q *Queue) OpPut(payload []byte) Op { return q.opAppend(payload, defaultItemPriority) }

func (q *Queue) opAppend(payload []byte, priority uint8) Op {
	prefix := q.key(queueItems, fmt.Sprintf("%03d-", priority))
	return Op{&pb.Op{Op: &pb.Op_PutSequential{PutSequential: &pb.PutSequential{Prefix: []byte(prefix), Value: payload}}}}
}

// QueueStats has the numbers of items in a queue, at one revision.
type QueueStats struct {
	// Waiting counts the items that wait for a worker, or for the end of a pause. Delayed counts those that no worker has
	// found to be due yet.
	Waiting, Claimed, Delayed, Dead uint64
}

// Stats counts the items.
func (q *Queue) Stats(ctx context.Context) (QueueStats, error) {
	count := func(part string) Op { return Query{Key: q.key(part, ""), Prefix: true, CountOnly: true}.op() }
	pages, _, err := q.client.readTogether(ctx, count(queueItems), count(queueClaims), count(queueDelayed), count(queueDead))
	if err != nil {
		return QueueStats{}, err
	}
	items := pages[0].GetCount()
	claimed := pages[1].GetCount()
	return QueueStats{Waiting: items - min(items, claimed), Claimed: claimed, Delayed: pages[2].GetCount(), Dead: pages[3].GetCount()}, nil
}
