package oarlock

import (
	"context"
	"math"
	"strings"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Query describes a read with more choices than [Client.Get] and [Client.Range] have.
type Query struct {
	// Key is the key to read. With Prefix, the query reads all keys that begin with it.
	Key    string
	Prefix bool
	// After skips the keys up to and including this one, such as the last of the previous [Page].
	After string
	// Limit is the most keys to return. With or without it, a page ends after about 1 MiB.
	Limit int
	// KeysOnly leaves out the values. CountOnly leaves out the keys, too, and sets the page's Count instead.
	KeysOnly, CountOnly bool

	// Stale accepts the state of the member in use, however old it is. Such a read needs no leader and no quorum.
	Stale bool
	// MaxAge accepts the member's state if it is at most that old, and otherwise asks the leader. It excludes Stale.
	MaxAge time.Duration
}

// Page is the result of a [Query].
type Page struct {
	// Records has the keys, in order. More reports that further keys follow.
	Records []KeyValue
	More    bool
	// Count is the number of keys, for CountOnly.
	Count    uint64
	Revision uint64
}

// Query reads one page of keys, or counts them. A key that does not exist is no error.
func (c *Client) Query(ctx context.Context, query Query) (Page, error) {
	page, err := c.query(ctx, query)
	return page, err.orNil()
}

func (c *Client) query(ctx context.Context, query Query) (Page, *Error) {
	request, err := query.encode()
	if err != nil {
		return Page{}, err
	}
	response := new(pb.RangeResponse)
	if err := c.read(ctx, pb.Kv_Range_FullMethodName, request, request.Options, response); err != nil {
		return Page{}, err
	}
	revision := response.GetHeader().GetRevision()
	if query.CountOnly {
		return Page{Count: response.GetCount(), Revision: revision}, nil
	}
	return Page{Records: appendKeyValues(nil, response.GetRecords()), More: response.GetMore(), Revision: revision}, nil
}

func (q Query) encode() (*pb.RangeRequest, *Error) {
	switch {
	case q.Limit < 0:
		return nil, newError(ErrInvalid, "the limit is %d; use zero for none", q.Limit)
	case q.MaxAge != 0 && q.MaxAge < time.Millisecond:
		return nil, newError(ErrInvalid, "MaxAge is %v; it needs a unit, as in 5*time.Second", q.MaxAge)
	case q.MaxAge != 0 && q.Stale:
		return nil, newError(ErrInvalid, "set Stale or MaxAge, not both")
	case q.After != "" && (!q.Prefix || !strings.HasPrefix(q.After, q.Key)):
		return nil, newError(ErrInvalid, "After needs Prefix, and must begin with Key")
	}

	request := &pb.RangeRequest{
		Range:      singleKey(q.Key),
		Limit:      uint64(q.Limit),
		ByteBudget: pageBytes,
		KeysOnly:   q.KeysOnly,
		CountOnly:  q.CountOnly,
		Options:    new(pb.ReadOptions),
	}
	if q.Prefix {
		request.Range = prefixRange(q.Key)
	}
	if q.After != "" {
		request.Range.Key = []byte(q.After + "\x00")
	}
	if q.Stale {
		request.Options.Consistency = pb.Consistency_SERIALIZABLE
	} else if q.MaxAge != 0 {
		request.Options.Consistency = pb.Consistency_BOUNDED_STALENESS
		request.Options.MaxStalenessMs = uint32(min(q.MaxAge.Milliseconds(), math.MaxUint32))
	}
	return request, nil
}

// readTogether executes reading operations at one revision, and returns their results and that revision.
func (c *Client) readTogether(ctx context.Context, ops ...Op) ([]*pb.OpResult_Range, uint64, *Error) {
	request := &pb.TxnRequest{Txn: Txn{Then: ops}.encode(), ReadOptions: new(pb.ReadOptions)}
	response := new(pb.TxnResponse)
	if err := c.read(ctx, pb.Kv_Txn_FullMethodName, request, request.ReadOptions, response); err != nil {
		return nil, 0, err
	}
	var pages []*pb.OpResult_Range
	for _, result := range response.GetResult().GetResults() {
		pages = append(pages, result.GetRange())
	}
	if len(pages) != len(ops) {
		return nil, 0, newError(ErrNotProposed, "the member has answered %d of %d reads", len(pages), len(ops))
	}
	return pages, response.GetHeader().GetRevision(), nil
}

// op returns the query as an operation of a transaction. The query must be valid.
func (q Query) op() Op {
	request, _ := q.encode()
	return Op{&pb.Op{Op: &pb.Op_Range{Range: request}}}
}
