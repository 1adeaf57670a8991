package oarlock

import (
	"context"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Txn is a transaction. If all conditions hold, the cluster executes Then, and otherwise Else, atomically.
type Txn struct {
	If   []Condition
	Then []Op
	Else []Op
}

// TxnResult is the outcome of a transaction.
type TxnResult struct {
	// Succeeded reports whether all conditions held.
	Succeeded bool
	Revision  uint64
	// Results has one entry for each operation of the branch that was executed.
	Results []OpResult
	// ResultsMissing reports that Results is empty although the branch has operations. The cluster keeps at most 1 KiB of
	// results for a transaction that the client had to repeat.
	ResultsMissing bool
}

// OpResult is the result of one operation of a transaction.
type OpResult struct {
	// Records has the keys that [OpGet] or [OpRange] has found.
	Records []KeyValue
	// Deleted is the number of keys that [OpDelete] or [OpDeletePrefix] has deleted.
	Deleted uint64
	// Previous has the keys that an operation with [Op.WithPrevious] has replaced or deleted.
	Previous []KeyValue
	// Sum is the number after [OpAdd].
	Sum int64
}

// Comparison is the operator of a [Condition].
type Comparison int32

// The comparisons. The key's property is on the left side.
const (
	Equal    = Comparison(pb.Compare_EQUAL)
	NotEqual = Comparison(pb.Compare_NOT_EQUAL)
	Greater  = Comparison(pb.Compare_GREATER)
	Less     = Comparison(pb.Compare_LESS)
)

// Condition is a condition of a [Txn]. The revisions and the version of a key that does not exist are zero.
type Condition struct{ encoded *pb.Compare }

func newCondition(key string, comparison Comparison) Condition {
	return Condition{&pb.Compare{Range: singleKey(key), Op: pb.Compare_Op(comparison)}}
}

// Exists holds if the key exists.
func Exists(key string) Condition { return VersionIs(key, Greater, 0) }

// Absent holds if the key does not exist.
func Absent(key string) Condition { return VersionIs(key, Equal, 0) }

// ValueIs compares the value of a key, byte by byte. It never holds for a key that does not exist.
func ValueIs(key string, comparison Comparison, value []byte) Condition {
	c := newCondition(key, comparison)
	c.encoded.Target = &pb.Compare_Value{Value: value}
	return c
}

// VersionIs compares the Version of a key.
func VersionIs(key string, comparison Comparison, version uint64) Condition {
	c := newCondition(key, comparison)
	c.encoded.Target = &pb.Compare_Version{Version: version}
	return c
}

// CreateRevisionIs compares the CreateRevision of a key.
func CreateRevisionIs(key string, comparison Comparison, revision uint64) Condition {
	c := newCondition(key, comparison)
	c.encoded.Target = &pb.Compare_CreateRevision{CreateRevision: revision}
	return c
}

// ModRevisionIs compares the ModRevision of a key.
func ModRevisionIs(key string, comparison Comparison, revision uint64) Condition {
	c := newCondition(key, comparison)
	c.encoded.Target = &pb.Compare_ModRevision{ModRevision: revision}
	return c
}

func ownerIs(key string, session uint64) Condition {
	c := newCondition(key, Equal)
	c.encoded.Target = &pb.Compare_Owner{Owner: session}
	return c
}

// Op is an operation of a [Txn].
type Op struct{ encoded *pb.Op }

// WithPrevious returns a copy of an [OpPut], [OpDelete] or [OpDeletePrefix] whose result has the keys as they were before. It
// does not change other operations.
func (o Op) WithPrevious() Op {
	encoded := proto.CloneOf(o.encoded)
	if put := encoded.GetPut(); put != nil {
		put.WantPrevious = true
	}
	if deletion := encoded.GetDelete(); deletion != nil {
		deletion.WantPrevious = true
	}
	return Op{encoded}
}

func (o Op) deletesEverything() bool {
	keys := o.encoded.GetDelete().GetRange()
	return string(keys.GetKey()) == "\x00" && string(keys.GetRangeEnd()) == "\x00"
}

// OpGet reads a key.
func OpGet(key string) Op {
	return Op{&pb.Op{Op: &pb.Op_Range{Range: &pb.RangeRequest{Range: singleKey(key)}}}}
}

// OpRange reads all keys that begin with a prefix.
func OpRange(prefix string) Op {
	return Op{&pb.Op{Op: &pb.Op_Range{Range: &pb.RangeRequest{Range: prefixRange(prefix)}}}}
}

// OpPut sets a key.
func OpPut(key string, value []byte) Op { return opPutOwned(key, value, 0) }

func opPutOwned(key string, value []byte, session uint64) Op {
	return Op{&pb.Op{Op: &pb.Op_Put{Put: &pb.PutRequest{Key: []byte(key), Value: value, Owner: session}}}}
}

// OpDelete deletes a key.
func OpDelete(key string) Op {
	return Op{&pb.Op{Op: &pb.Op_Delete{Delete: &pb.DeleteRequest{Range: singleKey(key)}}}}
}

// OpDeletePrefix deletes all keys that begin with a prefix.
func OpDeletePrefix(prefix string) Op {
	return Op{&pb.Op{Op: &pb.Op_Delete{Delete: &pb.DeleteRequest{Range: prefixRange(prefix)}}}}
}

// OpAdd adds delta to the decimal number in a key, like [Client.Add].
func OpAdd(key string, delta int64) Op {
	return Op{&pb.Op{Op: &pb.Op_Update{Update: &pb.Update{Key: []byte(key), How: &pb.Update_Add{Add: delta}}}}}
}

func opTxn(txn Txn) Op { return Op{&pb.Op{Op: &pb.Op_Txn{Txn: txn.encode()}}} }

func (t Txn) encode() *pb.Txn {
	encoded := new(pb.Txn)
	for _, condition := range t.If {
		encoded.Compare = append(encoded.Compare, condition.encoded)
	}
	for _, op := range t.Then {
		encoded.Then = append(encoded.Then, op.encoded)
	}
	for _, op := range t.Else {
		encoded.Otherwise = append(encoded.Otherwise, op.encoded)
	}
	return encoded
}

// Txn executes a transaction. Conditions that do not hold are no error: see [TxnResult].Succeeded.
func (c *Client) Txn(ctx context.Context, txn Txn, opts ...WriteOption) (TxnResult, error) {
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	if err := c.writeWith(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response, opts); err != nil {
		return TxnResult{}, err
	}
	result := TxnResult{Succeeded: response.GetResult().GetSucceeded(), Revision: response.GetHeader().GetRevision()}
	branch := txn.Else
	if result.Succeeded {
		branch = txn.Then
	}
	if slices.ContainsFunc(branch, Op.deletesEverything) {
		c.log().Warn("oarlock: a deletion with an empty prefix has removed all keys, including those of the service registry")
	}
	if len(response.GetResult().GetResults()) != len(branch) {
		result.ResultsMissing = true
		return result, nil
	}
	for i, op := range response.GetResult().GetResults() {
		if branch[i].encoded.GetUpdate() != nil && op.GetUpdatedValue() == nil {
			return TxnResult{}, newError(ErrInvalid, "the idempotency key belongs to another write, of revision %d", result.Revision)
		}
		decoded := OpResult{Records: appendKeyValues(nil, op.GetRange().GetRecords()), Deleted: op.GetDelete().GetDeleted()}
		decoded.Previous = appendKeyValues(nil, op.GetDelete().GetPrevious())
		if previous := op.GetPut().GetPrevious(); previous != nil {
			decoded.Previous = []KeyValue{decodeKeyValue(previous)}
		}
		if sum := op.GetUpdatedValue(); sum != nil {
			// The cluster has just formatted this number.
			decoded.Sum, _ = strconv.ParseInt(string(sum), 10, 64)
		}
		result.Results = append(result.Results, decoded)
	}
	return result, nil
}
