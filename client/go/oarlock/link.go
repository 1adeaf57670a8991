package oarlock

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
)

const expectedClusterHeader = "oarlock-cluster"

// link is the client's connection to the member in use. Each failover makes a new link, which resolves the host name
// and reads the TLS files again.
type link struct {
	member *endpoint
	calls  *grpc.ClientConn
	// control carries keep-alives and logins, so that they never queue behind large writes or events. It connects at its
	// first use.
	control *grpc.ClientConn

	// address is the IP address and port of both connections, if the client has resolved a host name.
	address atomic.Pointer[string]

	// The connector sets the next fields before the link carries calls, and epoch is nil until then. expectedCluster is the
	// metadata with which members of other clusters refuse a call, or empty.
	epoch           *clusterEpoch
	expectedCluster string
	// replaceAt is the earliest time at which a failure may replace the link.
	replaceAt time.Time

	// ctx ends when the client moves to another link. Streams then move, too, while calls finish here.
	ctx    context.Context
	retire context.CancelFunc
	// users counts the calls under way, plus one while the link is in use. At zero the link is closed for good.
	users atomic.Int64
	// silentSince is the start, in Unix nanoseconds, of the first attempt that its caller gave up since the member last
	// answered; otherwise zero.
	silentSince atomic.Int64
	// hasSucceeded is true once a call that needs a leader has succeeded on this link.
	hasSucceeded atomic.Bool

	created time.Time
	// streamMessageAt is the time after created at which a stream last showed that the member works.
	streamMessageAt atomic.Int64
}

func newLink(config *Config, member *endpoint) (*link, error) {
	transport := insecure.NewCredentials()
	if member.secure {
		settings, err := config.loadTLS()
		if err != nil {
			return nil, err
		}
		transport = credentials.NewTLS(settings)
	}
	l := &link{member: member, created: time.Now()}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithStaticStreamWindowSize(1 << 20),
		grpc.WithStaticConnWindowSize(8 << 20),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: config.Timeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	}
	if needsRotation(member) {
		options = append(options, grpc.WithContextDialer(l.dial))
	}
	// The program's options come last, so its own dialer wins, and gets the host name.
	options = append(options, config.DialOptions...)
	target := (&url.URL{Scheme: "passthrough", Path: "/" + member.hostPort}).String()

	var err error
	if l.calls, err = grpc.NewClient(target, options...); err != nil {
		return nil, fmt.Errorf("cannot connect to %s: %w", member, err)
	}
	if l.control, err = grpc.NewClient(target, options...); err != nil {
		l.calls.Close()
		return nil, fmt.Errorf("cannot connect to %s: %w", member, err)
	}
	l.ctx, l.retire = context.WithCancel(context.Background())
	l.users.Store(1)
	return l, nil
}

// attach returns a context whose only gRPC metadata for the login and the expected cluster are the client's. A server that passes
// its own caller's metadata on must not log in to Oarlock with that. token may be nil.
func (l *link) attach(ctx context.Context, token *loginToken) context.Context {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Delete("token")
	md.Delete("authorization")
	md.Delete(expectedClusterHeader)
	if token != nil {
		md.Set("token", token.text)
	}
	if l.expectedCluster != "" {
		md.Set(expectedClusterHeader, l.expectedCluster)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// tryUse adds a user, unless the link is closed.
func (l *link) tryUse() bool {
	for {
		users := l.users.Load()
		if users == 0 {
			return false
		}
		if l.users.CompareAndSwap(users, users+1) {
			return true
		}
	}
}

func (l *link) close() {
	l.retire()
	l.calls.Close()
	l.control.Close()
}

func (l *link) noteSuccess() {
	l.noteAnswer()
	if !l.hasSucceeded.Load() {
		l.hasSucceeded.Store(true)
	}
}

func (l *link) noteAnswer() {
	if l.silentSince.Load() != 0 {
		l.silentSince.Store(0)
	}
}

func (l *link) noteStreamMessage() { l.streamMessageAt.Store(int64(time.Since(l.created))) }

// streamSilence returns the time for which no stream has shown that the member works.
func (l *link) streamSilence() time.Duration {
	return time.Since(l.created) - time.Duration(l.streamMessageAt.Load())
}

// noteGivenUp records an attempt whose caller stopped waiting, and reports whether the member has been silent for as long
// as a whole attempt. Otherwise callers with short deadlines would never leave a silent member.
func (l *link) noteGivenUp(begun time.Time) bool {
	l.silentSince.CompareAndSwap(0, begun.UnixNano())
	since := l.silentSince.Load()
	return since != 0 && time.Since(time.Unix(0, since)) >= firstAttemptTimeout
}
