package oarlock

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Parts of a queue that only the fallback uses.
const (
	queueAttempts = "attempts" // the number of claims so far
	queuePauses   = "holds"    // the time at which a failed item may be tried again
	queueReasons  = "reasons"  // the reason of the last failure
)

// putAsKeys is Put below level 6.
func (q *Queue) putAsKeys(ctx context.Context, payload []byte, settings itemSettings) (id string, err error) {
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
	return "", missingItemID()
}

// needsFallback reports whether the fallback has made the claim, and so must end it.
func (c itemClaim) needsFallback() bool { return c.mark != "" }

func (c itemClaim) key(part string) string { return c.queue.key(part, c.id) }

// take claims a free item. It returns neither an item nor an error if the caller should try another one.
func (q *Queue) take(ctx context.Context, free freeItem) (*QueueItem, *Error) {
	s, err := q.client.currentSession(ctx)
	if err != nil {
		return nil, err
	}
	claim := itemClaim{queue: q, session: s, id: free.id, mark: q.newMark()}
	txn := Txn{
		If: []Condition{
			CreateRevisionIs(claim.key(queueItems), Equal, free.createRevision),
			ModRevisionIs(claim.key(queuePauses), Equal, free.pauseRevision),
			Absent(claim.key(queueClaims)),
		},
		Then: []Op{
			OpAdd(claim.key(queueAttempts), 1),
			opPutOwned(claim.key(queueClaims), []byte(claim.mark), s.id),
			OpDelete(claim.key(queuePauses)),
		},
	}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	err = s.write(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response)
	switch {
	case s.endIfGone(response.GetHeader(), err):
		return nil, nil
	case err != nil && err.Kind == ErrUnknown:
		q.client.cleanUp(func() {
			s.preventLateCopy(claim.key(queueClaims), request.Options)
			claim.release()
		})
		return nil, err
	case err != nil || !response.GetResult().GetSucceeded():
		return nil, err
	}

	item, err := claim.load(ctx)
	if item == nil {
		q.client.cleanUp(claim.release)
	}
	return item, err
}

// load reads an item that was just claimed, and returns it if it is to be worked on.
func (c itemClaim) load(ctx context.Context) (*QueueItem, *Error) {
	pages, _, err := c.queue.client.readTogether(ctx, OpGet(c.key(queueClaims)), OpGet(c.key(queueAttempts)), OpGet(c.key(queueItems)))
	if err != nil {
		return nil, err
	}
	var records [3]KeyValue
	for i, page := range pages {
		for _, record := range page.GetRecords() {
			records[i] = decodeKeyValue(record)
		}
	}
	if string(records[0].Value) != c.mark {
		return nil, nil
	}

	guard := Guard{Kind: GuardKey, Name: c.key(queueClaims), Token: records[0].CreateRevision}
	item := &QueueItem{claim: c, ID: c.id, PutRevision: records[2].CreateRevision, Payload: records[2].Value}
	item.Attempt, _ = strconv.Atoi(string(records[1].Value))
	var ending []Op
	switch {
	case item.PutRevision == 0:
		// Somebody has deleted the item.
		ending = c.removal()
	case item.Attempt > int(c.queue.attempts):
		ending = item.burial(fmt.Sprint("its worker died in attempt ", item.Attempt-1))
	default:
		if item.hold, err = c.session.awaitHold(ctx, guard); item.hold == nil {
			return nil, err
		}
		return item, nil
	}
	if err := c.finish(ctx, guard, ending); err != nil && err.Code != codeFenced {
		return nil, err
	}
	return nil, nil
}

func (c itemClaim) finish(ctx context.Context, guard Guarder, ops []Op) *Error {
	request := &pb.TxnRequest{Txn: Txn{Then: ops}.encode(), Options: new(pb.WriteOptions)}
	opts := []WriteOption{WithGuard(guard)}
	return c.queue.client.writeWith(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, new(pb.TxnResponse), opts)
}

// releaseAsKeys finds the claim by its mark, because the token is unknown after a lost response.
func (c itemClaim) releaseAsKeys() *Error {
	txn := Txn{
		If:   []Condition{ValueIs(c.key(queueClaims), Equal, []byte(c.mark))},
		Then: []Op{OpAdd(c.key(queueAttempts), -1), OpDelete(c.key(queueClaims))},
	}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	return c.session.write(c.session.ctx, pb.Kv_Txn_FullMethodName, request, request.Options, new(pb.TxnResponse))
}

func (c itemClaim) removal() []Op {
	return []Op{OpDelete(c.key(queueClaims)), OpDelete(c.key(queueAttempts)), OpDelete(c.key(queueReasons)), OpDelete(c.key(queueItems))}
}

// failure returns the operations that end the claim, and keep the reason.
func (c itemClaim) failure(reason string) []Op {
	return []Op{OpPut(c.key(queueReasons), []byte(reason)), OpDelete(c.key(queueClaims))}
}

func (i *QueueItem) burial(reason string) []Op {
	return append(i.claim.failure(reason), OpPut(i.claim.key(queueDead), i.Payload), OpDelete(i.claim.key(queueItems)))
}

// finishAsKeys does what a member of level 6 does for the request.
func (i *QueueItem) finishAsKeys(ctx context.Context, request *pb.FinishItemRequest, response *pb.FinishItemResponse) *Error {
	var ops []Op
	fail := request.GetFail()
	switch {
	case request.GetComplete() != nil:
		ops = i.claim.removal()
		for _, op := range request.GetComplete().GetOps() {
			ops = append(ops, Op{op})
		}
	case fail != nil && i.Attempt < int(fail.GetAttempts()):
		ops = i.claim.failure(fail.GetReason())
		if fail.GetPauseMs() > 0 {
			end := uint64(time.Now().UnixMilli()) + fail.GetPauseMs()
			ops = append(ops, OpPut(i.claim.key(queuePauses), strconv.AppendUint(nil, end, 10)))
		}
	default:
		ops = i.burial(cmp.Or(fail.GetReason(), request.GetReject().GetReason()))
		response.Dead = true
	}
	return i.claim.finish(ctx, i, ops)
}
