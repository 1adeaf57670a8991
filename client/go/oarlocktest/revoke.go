package oarlocktest

import (
	"context"
	"fmt"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// RevokeLock waits until a lock or semaphore is held, and takes it from all its holders. The cluster rejects their guards at
// once, and they hear of the loss a moment later. Authentication must be off.
func (c *Cluster) RevokeLock(name string) {
	c.t.Helper()
	conn := c.dial()
	defer conn.Close()
	locks := pb.NewLocksClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	WaitFor(c.t, fmt.Sprintf("a holder of %q", name), func() bool {
		// Describe fails while nobody holds the lock, and Revoke if the holder has just released it.
		answer, _ := locks.Describe(ctx, &pb.DescribeObjectRequest{Name: []byte(name)})
		hasRevoked := false
		for _, holder := range answer.GetDescribed().GetHolders() {
			if _, err := locks.Revoke(ctx, &pb.RevokeRequest{Name: []byte(name), Claim: holder.GetClaim()}); err == nil {
				hasRevoked = true
			}
		}
		return hasRevoked
	})
}

// RevokeLead is like [Cluster.RevokeLock], for the leader of an election.
func (c *Cluster) RevokeLead(name string) {
	c.t.Helper()
	c.RevokeLock(name)
}

// RevokeShard is like [Cluster.RevokeLock], for the owner of a shard. The pool then assigns the shard again with a higher token,
// perhaps to the same instance.
func (c *Cluster) RevokeShard(pool, shard string) {
	c.t.Helper()
	client := c.Client()
	defer client.Close()
	WaitFor(c.t, fmt.Sprintf("an owner of shard %q of pool %q", shard, pool), func() bool {
		routes, err := client.Routes(context.Background(), pool)
		if err != nil {
			return false // The program may not have created the pool yet.
		}
		defer routes.Close()
		_, hasOwner := routes.Owner(shard)
		return hasOwner
	})
	c.Run("pool", "force", "--", pool, shard)
}
