package oarlock

import (
	"bytes"
	"context"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	pageBytes = 1 << 20
	// maxRangeRestarts limits how often Range begins again because its revision was compacted between two pages.
	maxRangeRestarts = 3
)

// KeyValue is a key with its value.
type KeyValue struct {
	Key   string
	Value []byte
	// CreateRevision and ModRevision are the revisions of the key's creation and of its last change.
	CreateRevision, ModRevision uint64
	// Version counts the writes since the key was created, from 1.
	Version uint64
	// Owner is the session with which an ephemeral key ends; otherwise zero.
	Owner uint64
}

func decodeKeyValue(record *pb.KeyValue) KeyValue {
	value := record.GetValue()
	if value == nil && record.GetVersion() > 0 {
		// CompareAndSwap takes nil for a key that does not exist.
		value = []byte{}
	}
	return KeyValue{
		Key:            string(record.GetKey()),
		Value:          value,
		CreateRevision: record.GetCreateRevision(),
		ModRevision:    record.GetModRevision(),
		Version:        record.GetVersion(),
		Owner:          record.GetOwner(),
	}
}

func appendKeyValues(list []KeyValue, records []*pb.KeyValue) []KeyValue {
	for _, record := range records {
		list = append(list, decodeKeyValue(record))
	}
	return list
}

func singleKey(key string) *pb.KeyRange { return &pb.KeyRange{Key: []byte(key)} }

// prefixRange returns the range of all keys that begin with a prefix. A zero byte as the end means "to the last key".
func prefixRange(prefix string) *pb.KeyRange {
	if prefix == "" {
		return &pb.KeyRange{Key: []byte{0}, RangeEnd: []byte{0}}
	}
	end := []byte(prefix)
	for bytes.HasSuffix(end, []byte{0xff}) {
		end = end[:len(end)-1]
	}
	if len(end) == 0 {
		return &pb.KeyRange{Key: []byte(prefix), RangeEnd: []byte{0}}
	}
	end[len(end)-1]++
	return &pb.KeyRange{Key: []byte(prefix), RangeEnd: end}
}

// Get reads a key, and fails with [ErrNotFound] if it does not exist. Like all reads, it sees every write that was
// acknowledged before it began.
func (c *Client) Get(ctx context.Context, key string) (KeyValue, error) {
	request := &pb.RangeRequest{Range: singleKey(key), Options: new(pb.ReadOptions)}
	response := new(pb.RangeResponse)
	if err := c.read(ctx, pb.Kv_Range_FullMethodName, request, request.Options, response); err != nil {
		return KeyValue{}, err
	}
	if len(response.GetRecords()) == 0 {
		return KeyValue{}, rejection(codeNotFound, "the key %q does not exist", key)
	}
	return decodeKeyValue(response.GetRecords()[0]), nil
}

// Range reads all keys that begin with a prefix, in order, as they were at one revision. To follow their changes, pass that
// revision to [WithAfter]. The client's timeout applies to each page of about 1 MiB.
func (c *Client) Range(ctx context.Context, prefix string) (records []KeyValue, revision uint64, err error) {
	records, revision, failure := c.readRange(ctx, prefix)
	return records, revision, failure.orNil()
}

func (c *Client) readRange(ctx context.Context, prefix string) ([]KeyValue, uint64, *Error) {
	for restarts := 0; ; restarts++ {
		records, revision, err := c.readPages(ctx, prefix)
		if err == nil || err.Code != codeCompacted || restarts == maxRangeRestarts {
			return records, revision, err
		}
	}
}

func (c *Client) readPages(ctx context.Context, prefix string) ([]KeyValue, uint64, *Error) {
	request := &pb.RangeRequest{Range: prefixRange(prefix), ByteBudget: pageBytes, Options: new(pb.ReadOptions)}
	var records []KeyValue
	var epoch *clusterEpoch // of the first page
	for {
		page := new(pb.RangeResponse)
		read := &call{method: pb.Kv_Range_FullMethodName, request: request, response: page, read: request.Options, epoch: epoch}
		read.deadline = c.callDeadline()
		if err := c.invoke(ctx, read); err != nil {
			return nil, 0, err
		}
		epoch = read.answeredIn
		records = appendKeyValues(records, page.GetRecords())
		if request.Revision == 0 {
			request.Revision = page.GetHeader().GetRevision()
		}
		if !page.GetMore() || len(page.GetRecords()) == 0 {
			return records, request.Revision, nil
		}
		request.Range.Key = []byte(records[len(records)-1].Key + "\x00")
	}
}

// Put sets a key, and returns the revision of the write.
func (c *Client) Put(ctx context.Context, key string, value []byte, opts ...WriteOption) (revision uint64, err error) {
	request := &pb.PutRequest{Key: []byte(key), Value: value, Options: new(pb.WriteOptions)}
	response := new(pb.PutResponse)
	if err := c.writeWith(ctx, pb.Kv_Put_FullMethodName, request, request.Options, response, opts); err != nil {
		return 0, err
	}
	return response.GetHeader().GetRevision(), nil
}

// Delete deletes a key, and reports whether it existed. To delete many keys, use [OpDeletePrefix].
func (c *Client) Delete(ctx context.Context, key string, opts ...WriteOption) (existed bool, err error) {
	request := &pb.DeleteRequest{Range: singleKey(key), Options: new(pb.WriteOptions)}
	response := new(pb.DeleteResponse)
	if err := c.writeWith(ctx, pb.Kv_Delete_FullMethodName, request, request.Options, response, opts); err != nil {
		return false, err
	}
	return response.GetDeleted() > 0, nil
}

// CompareAndSwap sets a key only if its value is old, and reports whether it did. If old is nil, the key must not exist. To
// expect an empty value, pass []byte{}.
//
// It does not notice a value that was changed and changed back. To compare revisions, as "oarlock cas" does, use a [Txn] with
// [ModRevisionIs].
func (c *Client) CompareAndSwap(ctx context.Context, key string, old, new []byte, opts ...WriteOption) (swapped bool, err error) {
	condition := ValueIs(key, Equal, old)
	if old == nil {
		condition = Absent(key)
	}
	result, err := c.Txn(ctx, Txn{If: []Condition{condition}, Then: []Op{OpPut(key, new)}}, opts...)
	return result.Succeeded, err
}

// Add adds delta to the decimal number in a key, and returns the sum. A key that does not exist counts as zero.
func (c *Client) Add(ctx context.Context, key string, delta int64, opts ...WriteOption) (sum int64, err error) {
	result, err := c.Txn(ctx, Txn{Then: []Op{OpAdd(key, delta)}}, opts...)
	if err != nil {
		return 0, err
	}
	if result.ResultsMissing {
		return 0, newError(ErrUnknown, "the number in %q was changed, but the cluster has not kept the sum", key)
	}
	return result.Results[0].Sum, nil
}
