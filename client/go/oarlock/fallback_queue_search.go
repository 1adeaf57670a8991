package oarlock

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// queuePageKeys is the number of keys of each part that one request reads.
	queuePageKeys = 128
	// queueChoices is the number of free items among which a worker chooses at random after another worker was faster, so that
	// they do not collide again.
	queueChoices = 8
)

// freeItem is an item that had no claim and no pause when it was read.
type freeItem struct {
	id             string
	createRevision uint64
	pauseRevision  uint64 // of a pause that is over, or zero
}

// queueSearch is the result of a search for free items.
type queueSearch struct {
	free []freeItem
	// The search has missed no change up to this revision of this epoch.
	revision uint64
	epoch    *clusterEpoch
	// nextDue is the earliest time at which an item becomes free by itself, or zero.
	nextDue time.Time
}

// isDue reports whether a time in milliseconds since 1970 has come, and otherwise remembers it.
func (s *queueSearch) isDue(text string) bool {
	milliseconds, _ := strconv.ParseUint(text, 10, 62)
	due := time.UnixMilli(int64(milliseconds))
	if !due.After(time.Now()) {
		return true
	}
	if s.nextDue.IsZero() || due.Before(s.nextDue) {
		s.nextDue = due
	}
	return false
}

// claimByKeys is claimNow below level 6. It searches until it has claimed an item, or has found none that is free.
func (q *Queue) claimByKeys(ctx context.Context) (*QueueItem, itemWait, *Error) {
	for {
		search := &queueSearch{epoch: q.client.epoch.Load()}
		if err := q.promoteDelayed(ctx, search); err != nil {
			return nil, nil, err
		}
		if err := q.findFree(ctx, search); err != nil || len(search.free) == 0 {
			return nil, func(ctx context.Context) *Error { return q.awaitChange(ctx, search) }, err
		}

		free := search.free[:min(len(search.free), queueChoices)]
		others := free[1:]
		rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
		for _, candidate := range free {
			if item, err := q.take(ctx, candidate); item != nil || err != nil {
				return item, nil, err
			}
		}
	}
}

// promoteDelayed turns the delayed items that are due into ordinary ones. It makes the first read of a search.
func (q *Queue) promoteDelayed(ctx context.Context, search *queueSearch) *Error {
	query := Query{Key: q.key(queueDelayed, ""), Prefix: true, KeysOnly: true, Limit: queuePageKeys}
	for {
		page, err := q.client.query(ctx, query)
		if err != nil {
			return err
		}
		if query.After == "" {
			search.revision = page.Revision
		}
		for _, record := range page.Records {
			query.After = record.Key
			due, rest, _ := strings.Cut(strings.TrimPrefix(record.Key, query.Key), "-")
			priorityText, _, _ := strings.Cut(rest, "-")
			priority, invalid := strconv.ParseUint(priorityText, 10, 8)
			if invalid != nil {
				continue
			}
			if !search.isDue(due) {
				return nil
			}
			if err := q.promote(ctx, record.Key, uint8(priority)); err != nil {
				return err
			}
		}
		if !page.More {
			return nil
		}
	}
}

// promote moves one delayed item. If several workers try, exactly one succeeds.
func (q *Queue) promote(ctx context.Context, key string, priority uint8) *Error {
	page, err := q.client.query(ctx, Query{Key: key})
	if err != nil || len(page.Records) == 0 {
		return err
	}
	record := page.Records[0]
	txn := Txn{If: []Condition{ModRevisionIs(key, Equal, record.ModRevision)}, Then: []Op{OpDelete(key), q.opAppend(record.Value, priority)}}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	return q.client.write(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, new(pb.TxnResponse))
}

// findFree reads the queue from its head, up to the first section with a free item.
func (q *Queue) findFree(ctx context.Context, search *queueSearch) *Error {
	parts := []string{queueItems, queueClaims, queuePauses}
	for after := ""; ; {
		var reads []Op
		for _, part := range parts {
			query := Query{Key: q.key(part, ""), Prefix: true, After: q.key(part, after), Limit: queuePageKeys, KeysOnly: part != queuePauses}
			reads = append(reads, query.op())
		}
		pages, _, err := q.client.readTogether(ctx, reads...)
		if err != nil {
			return err
		}

		// The section ends with the shortest page, because nothing is known about the claims and pauses of later items.
		var ends []string
		byKey := map[string]*pb.KeyValue{}
		for i, page := range pages {
			records := page.GetRecords()
			for _, record := range records {
				byKey[string(record.GetKey())] = record
			}
			if page.GetMore() && len(records) > 0 {
				ends = append(ends, q.idOf(parts[i], records[len(records)-1].GetKey()))
			}
		}
		for _, record := range pages[0].GetRecords() {
			id := q.idOf(queueItems, record.GetKey())
			if len(ends) > 0 && id > slices.Min(ends) {
				break
			}
			pause := byKey[q.key(queuePauses, id)]
			if byKey[q.key(queueClaims, id)] == nil && search.isDue(string(pause.GetValue())) {
				search.free = append(search.free, freeItem{id, record.GetCreateRevision(), pause.GetModRevision()})
			}
		}
		if len(ends) == 0 || len(search.free) > 0 {
			return nil
		}
		after = slices.Min(ends)
	}
}

// awaitChange waits until an item may have become free since a search.
func (q *Queue) awaitChange(ctx context.Context, search *queueSearch) *Error {
	if !search.nextDue.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, search.nextDue)
		defer cancel()
	}
	mayFreeItem := func(event *pb.WatchEvent) bool {
		part, _, _ := strings.Cut(strings.TrimPrefix(string(event.GetRecord().GetKey()), q.path+"/"), "/")
		if event.GetKind() == pb.WatchEvent_DELETE {
			return part == queueClaims || part == queuePauses
		}
		return part == queueItems || part == queueDelayed
	}

	create := &pb.WatchCreate{Range: prefixRange(q.path + "/"), StartRevision: search.revision + 1}
	err := q.client.watchFrames(ctx, search.epoch, create, func(frame *pb.WatchFrame) bool {
		return !slices.ContainsFunc(frame.GetEvents().GetEvents(), mayFreeItem)
	})
	if err == errStopStream || err.Code == codeCompacted || ctx.Err() != nil {
		return nil
	}
	return err
}

func (q *Queue) idOf(part string, key []byte) string {
	return strings.TrimPrefix(string(key), q.key(part, ""))
}
