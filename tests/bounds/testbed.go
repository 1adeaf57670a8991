// Sets up a cluster with its users and bystanders.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"oarlock.test/conformance/zookeeper/differential/wire"
)

const (
	rootUser     = "root"
	carelessUser = "careless"
	otherUser    = "app"
	password     = "password-of-the-test"

	// setupTimeout limits waits that are not judged.
	setupTimeout = time.Minute
)

// testBed is a cluster of three members, with bystanders.
type testBed struct {
	// ctx ends when a member dies, with that as its cause.
	ctx     context.Context
	end     context.CancelCauseFunc
	runtime string
	// members begins with the one to which careless clients connect. The last one has no clients.
	members []*limitedMember
	// control has a connection to each member, for set-up and checks.
	control    map[*limitedMember]*grpc.ClientConn
	tokens     sync.Map
	bystanders bystanderProcess
	// stallsBefore is the reading from the time when the bystanders forgot their waits.
	stallsBefore stallMetrics
	// stored has the names of the shared data that exists.
	stored map[string]bool
	// clients is the number of careless clients so far.
	clients  int
	cleanups []func()
}

func newTestBed(parent, runtime string) (*testBed, error) {
	b := &testBed{runtime: runtime, stored: map[string]bool{}, control: map[*limitedMember]*grpc.ClientConn{}}
	b.ctx, b.end = context.WithCancelCause(context.Background())
	startMembers := func() error { return b.startMembers(parent) }
	for _, step := range []func() error{startMembers, b.chooseTarget, b.addUsers, b.spawnBystanders} {
		if err := step(); err != nil {
			b.close()
			return nil, fmt.Errorf("starting a cluster: %w", err)
		}
	}
	return b, nil
}

func (b *testBed) target() *limitedMember { return b.members[0] }

func (b *testBed) close() {
	b.end(nil)
	for _, cleanup := range slices.Backward(b.cleanups) {
		cleanup()
	}
}

func (b *testBed) startMembers(parent string) error {
	folder, err := os.MkdirTemp(parent, "")
	if err != nil {
		return err
	}
	firstPort, reservation, err := reservePorts()
	if err != nil {
		return err
	}
	b.cleanups = append(b.cleanups, func() { reservation.Close() }, func() { os.RemoveAll(folder) })

	for index := range 3 {
		member := &limitedMember{number: index + 1, firstPort: firstPort + index*portsPerMember}
		member.folder = filepath.Join(folder, member.name())
		b.members = append(b.members, member)
	}
	for _, member := range b.members {
		if err := b.startMember(member, "new"); err != nil {
			return err
		}
	}
	return nil
}

func (b *testBed) startMember(member *limitedMember, state string) error {
	command, err := member.command(b.members, b.runtime, state)
	if err != nil {
		return err
	}
	connection := dialGRPC(member)
	b.control[member] = connection
	b.cleanups = append(b.cleanups, member.kill, func() { connection.Close() })
	return member.start(command, b.end)
}

// chooseTarget waits for a leader. The seed decides whether careless clients connect to it, or to a follower.
func (b *testBed) chooseTarget() error {
	position := (int(*seed/2%2) + max(0, slices.Index(runtimes, b.runtime))) % 2
	leader, err := b.findLeader()
	if err == nil {
		b.members[position], b.members[leader] = b.members[leader], b.members[position]
	}
	return err
}

// findLeader waits for a leader, and returns its position among the members.
func (b *testBed) findLeader() (leader int, err error) {
	err = b.eventually(setupTimeout, func(ctx context.Context) error {
		leader = slices.IndexFunc(b.members, func(member *limitedMember) bool {
			if *server == "zookeeper" {
				answer, _ := wire.FourLetterWord(member.address(zooKeeperPort), "srvr")
				return strings.Contains(answer, "Mode: leader")
			}
			status, err := call(b.as(ctx, rootUser), b.control[member], "etcd/Maintenance/Status", "")
			return err == nil && status.field("leader") == status.field("member_id")
		})
		if leader < 0 {
			return errors.New("no leader")
		}
		return nil
	})
	return leader, err
}

func (b *testBed) addUsers() error {
	if *server == "zookeeper" {
		return nil
	}
	const everything = `key:"\0" range_end:"\0"`
	calls := [][2]string{
		{"etcd/Auth/RoleAdd", `name:"all"`},
		{"etcd/Auth/RoleGrantPermission", `name:"all" perm{permType:READWRITE ` + everything + `}`},
	}
	if isOarlock() {
		znodes := `role:"all" permission{right:READ_WRITE kind:ZNODE range{` + below("") + `}}`
		calls = append(calls, [2]string{"native/Auth/GrantPermission", znodes})
	}
	for user, role := range map[string]string{rootUser: "root", carelessUser: "all", otherUser: "all"} {
		calls = append(calls, [2]string{"etcd/Auth/UserAdd", credentialsOf(user)},
			[2]string{"etcd/Auth/UserGrantRole", fmt.Sprintf("user:%q role:%q", user, role)})
	}

	for _, request := range append(calls, [2]string{"etcd/Auth/AuthEnable", ""}) {
		// A new cluster refuses some of these until all members have connected, and its release level has risen.
		err := b.eventually(setupTimeout, func(context.Context) error { return errorOf(b.insist(rootUser, request[0], request[1])) })
		if err != nil {
			return err
		}
	}
	return errors.Join(b.keepLoggedIn(rootUser), b.keepLoggedIn(carelessUser))
}

func credentialsOf(user string) string { return fmt.Sprintf("name:%q password:%q", user, password) }

// keepLoggedIn gets a token, and keeps it in use at every member, which servers of 0.4 need.
func (b *testBed) keepLoggedIn(user string) error {
	reply, err := b.insist(user, "etcd/Auth/Authenticate", credentialsOf(user))
	if err != nil {
		return err
	}
	b.tokens.Store(user, reply.field("token"))
	for _, connection := range b.control {
		go func() {
			for pause(b.ctx, time.Second) {
				go call(b.as(b.ctx, user), connection, "etcd/KV/Range", `key:"/none" serializable:true`)
			}
		}()
	}
	return nil
}

func (b *testBed) token(user string) string {
	stored, _ := b.tokens.Load(user)
	token, _ := stored.(string)
	return token
}

// as returns a context for the gRPC calls of a user.
func (b *testBed) as(ctx context.Context, user string) context.Context {
	if token := b.token(user); token != "" {
		return metadata.AppendToOutgoingContext(ctx, "token", token)
	}
	return ctx
}

// insist makes a call at the target, and repeats it while the member is overloaded.
func (b *testBed) insist(user, kind, text string) (jsonReply, error) {
	ctx, cancel := context.WithTimeout(b.as(b.ctx, user), setupTimeout)
	defer cancel()
	began := time.Now()
	for attempt := 0; ; attempt++ {
		reply, err := call(ctx, b.control[b.target()], kind, text)
		// An attempt with an unknown outcome may have succeeded.
		if err == nil || attempt > 0 && strings.Contains(err.Error(), "exists") {
			return reply, nil
		}
		if outcomeOf(err) != refused || time.Since(began) > answerTimeout() || !pause(ctx, 100*time.Millisecond) {
			return "", fmt.Errorf("%s: %w", kind, err)
		}
	}
}

// eventually repeats an attempt until it succeeds, the time is over, or a member dies.
func (b *testBed) eventually(limit time.Duration, attempt func(context.Context) error) error {
	return retry(b.ctx, limit, attempt)
}

func retry(parent context.Context, limit time.Duration, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(parent, limit)
	defer cancel()
	var last error
	for wait := 5 * time.Millisecond; ; wait = min(2*wait, 200*time.Millisecond) {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if !pause(ctx, wait) {
			return errors.Join(context.Cause(parent), last)
		}
	}
}

// pause sleeps, and returns false if the context ends first.
func pause(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

// inParallel does the work for each number below count, in some goroutines, and stops at the first error.
func inParallel(count, goroutines int, work func(number int) error) error {
	ctx, fail := context.WithCancelCause(context.Background())
	defer fail(nil)
	var group sync.WaitGroup
	for first := range goroutines {
		group.Go(func() {
			for number := first; number < count && ctx.Err() == nil; number += goroutines {
				if err := work(number); err != nil {
					fail(err)
				}
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}
