package wire

import (
	"encoding/binary"
	"fmt"
)

// Error codes.
const (
	ErrMarshalling   = -5
	ErrUnimplemented = -6
	ErrNoNode        = -101
	ErrNoAuth        = -102
	ErrNodeExists    = -110
	ErrAuthFailed    = -115
)

// Reserved xids.
const (
	XidEvent      = -1
	XidPing       = -2
	XidAuth       = -4
	XidSetWatches = -8
)

// Types of events.
const (
	NodeCreated int32 = iota + 1
	NodeDeleted
	DataChanged
	ChildrenChanged
)

// Stat is the metadata of a znode.
type Stat struct {
	Czxid, Mzxid, Ctime, Mtime  int64
	Version, Cversion, Aversion int32
	Owner                       int64
	DataLength, NumChildren     int32
	Pzxid                       int64
}

// Result is the body of a reply, or one result of a multi. Op says which fields are set.
type Result struct {
	Op   Op
	Err  int32
	Path string
	Data []byte
	Stat *Stat
	// Children, ephemerals, or identities as "scheme:user".
	Names   []string
	ACL     []ACL
	Number  int32
	Results []Result
}

// Event is a watch event.
type Event struct {
	Zxid int64
	Type int32
	Path string
}

// Reply is the answer to a request.
type Reply struct {
	Result
	Zxid int64
	// Bytes after the header.
	Body []byte
	// Events that arrived between the previous reply and this one.
	Events []Event
}

// decoder reads fields, and keeps the first error. After an error, all fields are zero.
type decoder struct {
	rest []byte
	err  error
}

func (d *decoder) require(condition bool, problem string) {
	if !condition && d.err == nil {
		d.err = fmt.Errorf("%s, %d bytes before the end of the frame", problem, len(d.rest))
	}
}

func (d *decoder) finish() error {
	d.require(len(d.rest) == 0, "the record ends")
	return d.err
}

func (d *decoder) take(size int) []byte {
	d.require(size <= len(d.rest), "a field is cut off")
	if d.err != nil {
		return make([]byte, size)
	}
	taken := d.rest[:size]
	d.rest = d.rest[size:]
	return taken
}

func (d *decoder) byte() byte   { return d.take(1)[0] }
func (d *decoder) int32() int32 { return int32(binary.BigEndian.Uint32(d.take(4))) }
func (d *decoder) int64() int64 { return int64(binary.BigEndian.Uint64(d.take(8))) }

// length reads the length of a buffer or list, which is -1 for null.
func (d *decoder) length() int {
	length := int(d.int32())
	d.require(length >= -1 && length <= len(d.rest), "a length is out of range")
	if d.err != nil {
		return 0
	}
	return length
}

func (d *decoder) buffer() []byte {
	if length := d.length(); length >= 0 {
		return d.take(length)
	}
	return nil
}

func (d *decoder) string() string {
	text := d.buffer()
	d.require(text != nil, "a string is null")
	return string(text)
}

func list[T any](d *decoder, item func() T) []T {
	count := d.length()
	d.require(count >= 0, "a list is null")
	items := []T{}
	for range count {
		items = append(items, item())
	}
	return items
}

func (d *decoder) stat() *Stat {
	return &Stat{
		Czxid: d.int64(), Mzxid: d.int64(), Ctime: d.int64(), Mtime: d.int64(),
		Version: d.int32(), Cversion: d.int32(), Aversion: d.int32(),
		Owner: d.int64(), DataLength: d.int32(), NumChildren: d.int32(), Pzxid: d.int64(),
	}
}

func (d *decoder) result(op Op) Result {
	result := Result{Op: op}
	switch op {
	case OpCreate, OpSync:
		result.Path = d.string()
	case OpCreate2, OpCreateContainer, OpCreateTTL:
		result.Path = d.string()
		result.Stat = d.stat()
	case OpExists, OpSetData, OpSetACL:
		result.Stat = d.stat()
	case OpGetData:
		result.Data = d.buffer()
		result.Stat = d.stat()
	case OpSASL:
		result.Data = d.buffer()
	case OpGetACL:
		result.ACL = list(d, func() ACL { return ACL{d.int32(), d.string(), d.string()} })
		result.Stat = d.stat()
	case OpGetChildren, OpGetEphemerals:
		result.Names = list(d, d.string)
	case OpGetChildren2:
		result.Names = list(d, d.string)
		result.Stat = d.stat()
	case OpWhoAmI:
		result.Names = list(d, func() string { return d.string() + ":" + d.string() })
	case OpCountChildren, OpAddWatch:
		result.Number = d.int32()
	case OpError:
		result.Err = d.int32()
	case OpMulti, OpMultiRead:
		result.Results = d.results()
	}
	return result
}

func (d *decoder) results() []Result {
	var results []Result
	for d.err == nil {
		op := Op(d.int32())
		done := d.byte()
		code := d.int32()
		if done != 0 {
			d.require(op == OpError && done == 1 && code == -1, "the last header of a multi is not (-1, 1, -1)")
			break
		}
		result := d.result(op)
		d.require(result.Err == code, "the header of a multi's result has another error than its body")
		results = append(results, result)
	}
	return results
}

func (d *decoder) event(zxid int64, code int32) Event {
	const syncConnected = 3
	d.require(code == 0, "an event has an error")
	kind := d.int32()
	d.require(d.int32() == syncConnected, "the state of an event is not SyncConnected")
	return Event{Zxid: zxid, Type: kind, Path: d.string()}
}
