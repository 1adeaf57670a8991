// Package wire is a minimal client of ZooKeeper's protocol. It validates nothing that it sends, and decodes strictly.
package wire

import (
	"crypto/sha1"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// Op is an opcode.
type Op int32

// Opcodes. OpError is the type of a failed operation's result in a multi.
const (
	OpClose           Op = -11
	OpError           Op = -1
	OpCreate          Op = 1
	OpDelete          Op = 2
	OpExists          Op = 3
	OpGetData         Op = 4
	OpSetData         Op = 5
	OpGetACL          Op = 6
	OpSetACL          Op = 7
	OpGetChildren     Op = 8
	OpSync            Op = 9
	OpPing            Op = 11
	OpGetChildren2    Op = 12
	OpCheck           Op = 13
	OpMulti           Op = 14
	OpCreate2         Op = 15
	OpReconfig        Op = 16
	OpCheckWatches    Op = 17
	OpRemoveWatches   Op = 18
	OpCreateContainer Op = 19
	OpCreateTTL       Op = 21
	OpMultiRead       Op = 22
	OpAuth            Op = 100
	OpSetWatches      Op = 101
	OpSASL            Op = 102
	OpGetEphemerals   Op = 103
	OpCountChildren   Op = 104
	OpSetWatches2     Op = 105
	OpAddWatch        Op = 106
	OpWhoAmI          Op = 107
)

var opNames = map[Op]string{
	OpClose: "close", OpError: "error", OpCreate: "create", OpDelete: "delete", OpExists: "exists", OpGetData: "getData",
	OpSetData: "setData", OpGetACL: "getACL", OpSetACL: "setACL", OpGetChildren: "getChildren", OpSync: "sync",
	OpPing: "ping", OpGetChildren2: "getChildren2", OpCheck: "check", OpMulti: "multi", OpCreate2: "create2",
	OpReconfig: "reconfig", OpCheckWatches: "checkWatches", OpRemoveWatches: "removeWatches",
	OpCreateContainer: "createContainer", OpCreateTTL: "createTTL", OpMultiRead: "multiRead", OpAuth: "auth",
	OpSetWatches: "setWatches", OpSASL: "sasl", OpGetEphemerals: "getEphemerals", OpCountChildren: "getAllChildrenNumber",
	OpSetWatches2: "setWatches2", OpAddWatch: "addWatch", OpWhoAmI: "whoAmI",
}

func (op Op) String() string {
	if name, known := opNames[op]; known {
		return name
	}
	return fmt.Sprintf("opcode(%d)", int32(op))
}

// IsWrite reports whether the operation can change the tree.
func (op Op) IsWrite() bool {
	switch op {
	case OpCreate, OpCreate2, OpCreateContainer, OpCreateTTL, OpDelete, OpSetData, OpSetACL, OpMulti, OpClose:
		return true
	}
	return false
}

// Flags of a create.
const (
	Persistent int32 = iota
	Ephemeral
	Sequential
	EphemeralSequential
	Container
	WithTTL
	SequentialWithTTL
)

// Modes of addWatch.
const (
	PersistentWatch int32 = iota
	RecursiveWatch
)

// AnyVersion matches every version of a znode.
const AnyVersion = -1

// ACL is one entry of an access control list.
type ACL struct {
	Perms      int32
	Scheme, ID string
}

func (entry ACL) String() string {
	return fmt.Sprintf("%s:%s=%d", entry.Scheme, entry.ID, entry.Perms)
}

// Open gives all permissions to everybody.
var Open = []ACL{{31, "world", "anyone"}}

// Digest returns the identity of the login "user:password".
func Digest(login string) string {
	user, _, _ := strings.Cut(login, ":")
	hash := sha1.Sum([]byte(login))
	return user + ":" + base64.StdEncoding.EncodeToString(hash[:])
}

// Request has the fields of all operations. Nil Data and a nil ACL are sent as null.
type Request struct {
	Op      Op
	Path    string
	Data    []byte
	ACL     []ACL
	Flags   int32
	TTL     int64
	Version int32
	Watch   bool
	// Mode of addWatch, or type of checkWatches and removeWatches.
	Mode   int32
	Scheme string
	// Operations of a multi or multiRead.
	Ops []Request
	// Zxid and paths of setWatches: data, exist, child, persistent and recursive watches.
	Zxid    int64
	Watches [5][]string
}

// Create returns a create2 with an open ACL.
func Create(path, data string, flags int32) Request {
	return Request{Op: OpCreate2, Path: path, Data: []byte(data), ACL: Open, Flags: flags}
}

// SetData returns a setData for any version.
func SetData(path, data string) Request {
	return Request{Op: OpSetData, Path: path, Data: []byte(data), Version: AnyVersion}
}

// Delete returns a delete for any version.
func Delete(path string) Request { return Request{Op: OpDelete, Path: path, Version: AnyVersion} }

// Read returns a request that has only a path.
func Read(op Op, path string) Request { return Request{Op: op, Path: path} }

// Watch returns a read that sets a watch.
func Watch(op Op, path string) Request { return Request{Op: op, Path: path, Watch: true} }

// Multi returns a multi of the operations.
func Multi(ops ...Request) Request { return Request{Op: OpMulti, Ops: ops} }

// Login returns an auth request of the scheme digest for "user:password".
func Login(login string) Request { return Request{Op: OpAuth, Scheme: "digest", Data: []byte(login)} }

// field is a named value in the body of a request.
type field struct {
	name  string
	value any
}

// fields returns the body in the order of the wire.
func (r Request) fields() []field {
	path := field{"path", r.Path}
	switch r.Op {
	case OpCreate, OpCreate2, OpCreateContainer:
		return []field{path, {"data", r.Data}, {"acl", r.ACL}, {"flags", r.Flags}}
	case OpCreateTTL:
		return []field{path, {"data", r.Data}, {"acl", r.ACL}, {"flags", r.Flags}, {"ttl", r.TTL}}
	case OpDelete, OpCheck:
		return []field{path, {"version", r.Version}}
	case OpExists, OpGetData, OpGetChildren, OpGetChildren2:
		return []field{path, {"watch", r.Watch}}
	case OpSetData:
		return []field{path, {"data", r.Data}, {"version", r.Version}}
	case OpSetACL:
		return []field{path, {"acl", r.ACL}, {"version", r.Version}}
	case OpGetACL, OpSync, OpGetEphemerals, OpCountChildren:
		return []field{path}
	case OpAddWatch, OpCheckWatches, OpRemoveWatches:
		return []field{path, {"mode", r.Mode}}
	case OpMulti, OpMultiRead:
		return []field{{"ops", r.Ops}}
	case OpAuth:
		return []field{{"type", int32(0)}, {"scheme", r.Scheme}, {"auth", r.Data}}
	case OpSASL:
		return []field{{"token", r.Data}}
	case OpReconfig:
		return []field{{"joining", ""}, {"leaving", ""}, {"members", ""}, {"config", int64(-1)}}
	case OpSetWatches, OpSetWatches2:
		fields := []field{{"zxid", r.Zxid}, {"data", r.Watches[0]}, {"exist", r.Watches[1]}, {"child", r.Watches[2]}}
		if r.Op == OpSetWatches2 {
			fields = append(fields, field{"persistent", r.Watches[3]}, field{"recursive", r.Watches[4]})
		}
		return fields
	}
	return nil
}

func (r Request) String() string {
	parts := []string{r.Op.String()}
	for _, field := range r.fields() {
		text := fmt.Sprint(field.value)
		switch value := field.value.(type) {
		case string, []string:
			text = fmt.Sprintf("%+q", value)
		case []byte:
			text = DescribeData(value)
		case []ACL:
			if value == nil {
				text = "null"
			} else if slices.Equal(value, Open) {
				text = "open"
			}
		}
		parts = append(parts, field.name+"="+text)
	}
	return "(" + strings.Join(parts, " ") + ")"
}

// DescribeData returns a short text that differs for different data.
func DescribeData(data []byte) string {
	switch {
	case data == nil:
		return "null"
	case len(data) > 24:
		return fmt.Sprintf("<%d bytes, SHA-1 %.4x>", len(data), sha1.Sum(data))
	}
	return fmt.Sprintf("%+q", data)
}

// Frame returns the request with its length and header.
func (r Request) Frame(xid int32) []byte { return Frame(xid, r.Op, r) }

// Frame encodes the values, and puts their length in front.
func Frame(values ...any) []byte {
	frame := Append(make([]byte, 4, 96), values...)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

// Append encodes values as ZooKeeper does. An int has 32 bits, and a Request stands for its body.
func Append(out []byte, values ...any) []byte {
	for _, value := range values {
		out = appendValue(out, value)
	}
	return out
}

func appendInt(out []byte, value int) []byte {
	return binary.BigEndian.AppendUint32(out, uint32(value))
}

func appendValue(out []byte, value any) []byte {
	switch value := value.(type) {
	case bool:
		if value {
			return append(out, 1)
		}
		return append(out, 0)
	case int:
		return appendInt(out, value)
	case int32:
		return appendInt(out, int(value))
	case Op:
		return appendInt(out, int(value))
	case int64:
		return binary.BigEndian.AppendUint64(out, uint64(value))
	case string:
		return append(appendInt(out, len(value)), value...)
	case []byte:
		if value == nil {
			return appendInt(out, -1)
		}
		return append(appendInt(out, len(value)), value...)
	case []string:
		out = appendInt(out, len(value))
		for _, text := range value {
			out = appendValue(out, text)
		}
	case []ACL:
		if value == nil {
			return appendInt(out, -1)
		}
		out = appendInt(out, len(value))
		for _, entry := range value {
			out = Append(out, entry.Perms, entry.Scheme, entry.ID)
		}
	case Request:
		for _, field := range value.fields() {
			out = appendValue(out, field.value)
		}
	case []Request:
		for _, op := range value {
			out = Append(out, op.Op, false, -1, op)
		}
		return Append(out, -1, true, -1)
	default:
		panic(fmt.Sprintf("%T has no encoding", value))
	}
	return out
}
