package oarlock

import (
	"context"
	"iter"
	"math"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// LockInfo is the state of a lock, semaphore or election.
type LockInfo struct {
	// Holders is ordered by token. Waiters is the queue, so a waiter's index is the number of waiters before it.
	Holders, Waiters []LockClaim
	// More reports that the lists are too long for one response, and lack their ends.
	More bool
}

// LockClaim describes a holder or a waiter.
type LockClaim struct {
	// Session is the id of its session. IsOwn reports that this is the session of the client that has asked.
	Session uint64
	IsOwn   bool
	// Metadata is that of [WithMetadata], or a candidate's value.
	Metadata string
	Priority uint32
	// Token is the fencing token of a holder, and zero for a waiter.
	Token uint64
	// Since is the time of its request, by the leader's clock.
	Since time.Time
}

// DescribeLock returns the holders and the queue of a lock, semaphore or election. Both are empty if nobody uses the name.
func (c *Client) DescribeLock(ctx context.Context, name string) (LockInfo, error) {
	request := &pb.DescribeObjectRequest{Name: []byte(name), Limit: math.MaxUint32, Options: new(pb.ReadOptions)}
	response := new(pb.ObjectAnswer)
	err := c.read(ctx, pb.Locks_Describe_FullMethodName, request, request.Options, response)
	if err != nil && err.details.GetObject().GetReason() != pb.ObjectRefusal_NOBODY_HOLDS {
		return LockInfo{}, err
	}

	own := c.session.Load()
	decode := func(places []*pb.ObjectPlace) (claims []LockClaim) {
		for _, place := range places {
			claims = append(claims, LockClaim{
				Session:  place.GetClaim().GetSession(),
				IsOwn:    own != nil && own.epoch == c.epoch.Load() && own.id == place.GetClaim().GetSession(),
				Metadata: string(place.GetMetadata()),
				Priority: place.GetPriority(),
				Token:    place.GetState().GetHolding().GetToken(),
				Since:    time.UnixMilli(int64(place.GetSinceUnixMs())),
			})
		}
		return claims
	}
	info := response.GetDescribed()
	return LockInfo{Holders: decode(info.GetHolders()), Waiters: decode(info.GetQueue()), More: info.GetMore()}, nil
}

// ReleaseRequest asks the holders of a lock to release it when they can.
type ReleaseRequest struct {
	// By names whoever needs the lock. Both texts are for people.
	By, Reason string
}

// RequestRelease asks the holders of a lock to release it, like "oarlock lock ask". It takes nothing away. If there is no
// holder, the error is [ErrRejected].
func (c *Client) RequestRelease(ctx context.Context, name, reason string) error {
	request := &pb.RequestRevocationRequest{Name: []byte(name), By: processDescription(), Reason: reason, Options: new(pb.WriteOptions)}
	return c.write(ctx, pb.Locks_RequestRevocation_FullMethodName, request, request.Options, new(pb.ObjectResponse)).orNil()
}

// ReleaseRequests yields the requests to release the lock since its grant, except those that are compacted. It continues through
// outages, and ends with an error when the context or the hold ends, or the cluster refuses it.
func (l *Lock) ReleaseRequests(ctx context.Context) iter.Seq2[ReleaseRequest, error] {
	return func(yield func(ReleaseRequest, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		ctx = l.Context(ctx)
		s := l.session
		handle := func(frame *pb.WatchFrame) bool {
			for _, event := range frame.GetEvents().GetObjects() {
				request := event.GetRevocationRequested()
				if request != nil && !yield(ReleaseRequest{By: request.GetBy(), Reason: request.GetReason()}, nil) {
					return false
				}
			}
			return true
		}

		for start := l.guard.Token + 1; ; {
			create := &pb.WatchCreate{Object: l.claim.name, Claim: &pb.Claim{Session: s.id, Request: l.claim.number}, StartRevision: start}
			err := s.client.watchFrames(ctx, s.epoch, create, handle)
			if err == errStopStream {
				return
			}
			if err.Code != codeCompacted {
				yield(ReleaseRequest{}, err)
				return
			}
			// After a change of the cluster, the hold has ended, and the next watch says so.
			start = max(start+1, err.OldestRevision+1)
		}
	}
}
