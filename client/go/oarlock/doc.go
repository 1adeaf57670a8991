// Package oarlock is the Go client of Oarlock, a coordination service with keys, fenced locks, elections, shard pools
// and a service registry.
//
// Create one [Client] for the whole program. It is safe for concurrent use, fails over between the members of the
// cluster, and repeats calls so that each write happens at most once.
//
//	client, err := oarlock.NewClient(oarlock.Config{Endpoints: []string{"10.0.0.1:2379"}})
//	if err != nil {
//		return err
//	}
//	defer client.Close() // a service calls Shutdown instead
//
// # Locks, elections and shards
//
// [Client.Lock], [Client.Lead], [Client.JoinPool], [Client.Once] and [Queue.Claim] give the program a [Hold]. A hold
// depends on the client's session, which the client opens, keeps alive and replaces by itself. A hold can be lost at
// any time, for example while the process is paused or cut off. So protect the work in two ways:
//
//   - Run it under the hold's Context, which ends as soon as the hold may be lost.
//   - Pass the hold to writes with [WithGuard], and its Token to other stores. The cluster rejects the writes of a
//     former holder, however late they arrive.
//
// A hold has two signals. After Stopping, the work should end, and may still write. After Lost, it may not.
// [Client.Shutdown] asks all work to stop, and waits for it before others take it over. [Client.Ready] answers a
// readiness probe, and the package oarlocktest makes a program lose its holds in a test.
//
// # The client's cluster
//
// The client binds itself to the cluster that most of its endpoints show at the first call, and skips members of other clusters.
// It follows a failover or a recovery, and reports that to [Hooks]. Unless [Config].Lineage is set, it also follows a new
// cluster that has replaced its own.
//
// # Contexts
//
// The context of a call limits that call, and not what the call returns. A [Lock] lasts until Release, and a [Cache] or
// [Registration] until Close. Most calls also end after [Config].Timeout. Calls that wait for a lock, iterators and
// [Client.JoinPool] continue through outages until their context ends.
//
// # Errors
//
// Every error of a call is an [*Error], which says whether the write has happened. Test it with [errors.Is]:
// after [ErrUnknown] the write may have happened, and after [ErrNotProposed], [ErrRejected], [ErrInvalid] and
// [ErrNotHeld] it has not. An interrupted call also matches the error of its context, or [ErrClosed].
package oarlock
