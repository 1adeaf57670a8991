package oarlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// The parts of a queue. Each key is PATH/PART/ID, as in the client for Rust.
const (
	queueItems    = "items"    // the content; the id is the priority and a number from the cluster
	queueClaims   = "claims"   // the worker, owned by its session
	queueAttempts = "attempts" // the number of claims so far
	queuePauses   = "holds"    // the time at which a failed item may be tried again
	queueDelayed  = "delayed"  // the content of an item that is not due yet; the id is DUE-PRIORITY-RANDOM
	queueDead     = "dead"     // the content of an item that was set aside
	queueReasons  = "reasons"  // the reason of the last failure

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
	attempts uint64
	worker   string
}

// QueueOption is an option of [Client.Queue].
type QueueOption func(*Queue)

// WithAttempts sets the number of attempts after which this worker sets an item aside. It is at least 1; the default is 3.
func WithAttempts(attempts int) QueueOption {
	return func(q *Queue) { q.attempts = uint64(max(attempts, 1)) }
}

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

func (q *Queue) idOf(part string, key []byte) string {
	return strings.TrimPrefix(string(key), q.key(part, ""))
}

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

// WithDelay keeps an item from workers for this time, by the clocks of the processes. It gets another id when it is due.
func WithDelay(delay time.Duration) ItemOption {
	return itemOption(func(s *itemSettings) { s.delay = delay })
}

// Put adds an item exactly once, and returns its id. Items of one priority are claimed in the order in which they were put.
func (q *Queue) Put(ctx context.Context, payload []byte, opts ...ItemOption) (id string, err error) {
	settings := itemSettings{priority: defaultItemPriority}
	for _, option := range opts {
		option.applyToItem(&settings)
	}
	part := queueItems
	txn := Txn{Then: []Op{q.opAppend(payload, settings.priority)}}
	if settings.delay > 0 {
		part = queueDelayed
		id = fmt.Sprintf("%020d-%03d-%016x", time.Now().Add(settings.delay).UnixMilli(), settings.priority, rand.Uint64())
		// The read returns the key. If the idempotency key was used before, that is the key of the first item.
		txn.Then = []Op{OpPut(q.key(part, id), payload), Query{Key: q.key(part, id), KeysOnly: true}.op()}
	}

	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	if err := q.client.writeWith(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response, settings.write); err != nil {
		return "", err
	}
	for _, result := range response.GetResult().GetResults() {
		key := result.GetSequentialKey()
		for _, record := range result.GetRange().GetRecords() {
			key = record.GetKey()
		}
		if id, ok := strings.CutPrefix(string(key), q.key(part, "")); ok {
			return id, nil
		}
	}
	return "", newError(ErrUnknown, "the cluster has not kept the id of the item, or its idempotency key belongs to another write")
}

// OpPut returns an operation that adds an item with the default priority, for a [Txn] or for [QueueItem.Complete].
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
