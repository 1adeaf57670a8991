package oarlock

import (
	"context"
	"reflect"
	"strconv"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// GuardKind is the kind of thing to which a fencing token belongs.
type GuardKind string

// The kinds of guards.
const (
	GuardLock     GuardKind = "lock"
	GuardElection GuardKind = "election"
	GuardShard    GuardKind = "shard"
	GuardKey      GuardKind = "key" // The token is the key's CreateRevision.
)

// Guard is a fencing token with its scope. It is plain data, which a holder can send to another process that writes in
// its name.
type Guard struct {
	Kind GuardKind `json:"kind"`
	// Name is the name of the lock, election, pool or key.
	Name string `json:"name"`
	// Shard is the name of the shard, for [GuardShard].
	Shard string `json:"shard,omitempty"`
	Token uint64 `json:"token,string"`
}

// Guarder has a fencing token: a [Lock], a [Shard], or a [Guard] itself.
type Guarder interface {
	// Guard returns the fencing token with its scope.
	Guard() Guard
}

// Guard returns g.
func (g Guard) Guard() Guard { return g }

// guardOf returns the zero Guard, which encode refuses, for nil and for a nil pointer.
func guardOf(guarder Guarder) Guard {
	if value := reflect.ValueOf(guarder); !value.IsValid() || value.Kind() == reflect.Pointer && value.IsNil() {
		return Guard{}
	}
	return guarder.Guard()
}

// epochOf returns the epoch in which this client got a hold, or nil for other guards.
func (c *Client) epochOf(guarder Guarder) *clusterEpoch {
	if held, ok := guarder.(interface{ owner() *session }); ok && guardOf(guarder).Kind != "" && held.owner().client == c {
		return held.owner().epoch
	}
	return nil
}

// subject names the guard's scope in messages.
func (g Guard) subject() string {
	switch g.Kind {
	case GuardShard:
		return "shard " + strconv.Quote(g.Shard) + " of pool " + strconv.Quote(g.Name)
	case GuardElection:
		return "the lead of " + strconv.Quote(g.Name)
	}
	return string(g.Kind) + " " + strconv.Quote(g.Name)
}

func (g Guard) encode() (*pb.Guard, *Error) {
	encoded := &pb.Guard{Token: g.Token}
	name := []byte(g.Name)
	switch g.Kind {
	case GuardLock:
		encoded.Scope = &pb.Guard_Lock{Lock: name}
	case GuardElection:
		encoded.Scope = &pb.Guard_Election{Election: name}
	case GuardShard:
		encoded.Scope = &pb.Guard_Shard{Shard: &pb.ShardName{Pool: name, Shard: []byte(g.Shard)}}
	case GuardKey:
		encoded.Scope = &pb.Guard_Key{Key: name}
	case "":
		return nil, newError(ErrInvalid, "the guard is nil or has no kind")
	default:
		return nil, newError(ErrInvalid, "the guard has the kind %q, which is not lock, election, shard or key", g.Kind)
	}
	return encoded, nil
}

// CheckToken asks the cluster whether a fencing token is current.
func (c *Client) CheckToken(ctx context.Context, guard Guarder) (current bool, err error) {
	encoded, invalid := guardOf(guard).encode()
	if invalid != nil {
		return false, invalid
	}
	request := &pb.CheckTokenRequest{Guard: encoded, Options: new(pb.ReadOptions)}
	response := new(pb.CheckTokenResponse)
	if err := c.read(ctx, pb.Kv_CheckToken_FullMethodName, request, request.Options, response); err != nil {
		return false, err
	}
	if epoch := c.epochOf(guard); epoch != nil && epoch.replacements != c.epoch.Load().replacements {
		return false, nil
	}
	return response.GetCurrent(), nil
}
