// Runs the well-behaved clients, with the libraries that applications use. Each holds a lock, and reads and writes.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"oarlock.test/oarlock.git/client/go/oarlock"
)

// bystanderOrigin says as whom a bystander connects to which member.
type bystanderOrigin struct {
	user   string
	member *limitedMember
}

// dial connects from the careless clients' address for their user, and from another address for other users.
func (o bystanderOrigin) dial(ctx context.Context, address string) (net.Conn, error) {
	var dialer net.Dialer
	if o.user != carelessUser {
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}
	}
	return dialer.DialContext(ctx, "tcp", address)
}

func (o bystanderOrigin) nativeClient(timeout time.Duration) (*oarlock.Client, error) {
	return oarlock.NewClient(oarlock.Config{
		Endpoints: []string{o.member.url(clientPort)}, DisableDiscovery: true, User: o.user, Password: password,
		SessionTimeout: timeout, Logger: slog.New(slog.DiscardHandler),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(o.dial)},
	})
}

func (o bystanderOrigin) etcdClient() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: []string{o.member.url(clientPort)}, Username: o.user, Password: password,
		DialTimeout: answerTimeout(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(o.dial)},
	})
}

// lockHolder is a bystander. Its write fails if the cluster has taken its lock.
type lockHolder struct {
	read, write func(context.Context) error
	// lost returns an error once the library has told the application to stop relying on the lock.
	lost func() error
}

// bystanderGroup collects what the bystanders have experienced.
type bystanderGroup struct {
	ctx     context.Context
	holders map[string]lockHolder
	// active is held for reading during each operation, so that checks can wait for these, and then see a quiet cluster.
	active sync.RWMutex
	// probing is the same for probes, which go on during a pause.
	probing   sync.RWMutex
	mutex     sync.Mutex
	latencies map[waitKind]waitSamples
	failure   string
}

func (g *bystanderGroup) start(target, other *limitedMember) error {
	protocols := map[string]func(context.Context, bystanderOrigin, string) (lockHolder, error){
		"native": g.nativeHolder, "etcd": g.etcdHolder, "zookeeper": g.zooKeeperHolder,
	}
	origins := []bystanderOrigin{{carelessUser, target}, {otherUser, target}, {otherUser, other}}
	for protocol, connect := range protocols {
		if !isOarlock() && protocol != *server {
			continue
		}
		for _, origin := range origins {
			name := fmt.Sprintf("%s-%s-%s", protocol, origin.user, origin.member.name())
			err := retry(g.ctx, setupTimeout, func(ctx context.Context) (err error) {
				g.holders[name], err = connect(ctx, origin, fmt.Sprint("/", name, "-", time.Now().UnixNano()))
				return err
			})
			if err != nil {
				return fmt.Errorf("bystander %s: %w", name, err)
			}
		}
	}

	for name, holder := range g.holders {
		go func() {
			for pause(g.ctx, 80*time.Millisecond) {
				g.timeOperation(&g.active, inLogOrder, name, holder.write)
				g.timeOperation(&g.active, inLogOrder, name, holder.read)
			}
		}()
	}
	return g.startProbes(origins)
}

// timeOperation records the time until an operation has succeeded, with all its attempts.
func (g *bystanderGroup) timeOperation(open *sync.RWMutex, kind waitKind, name string, operation func(context.Context) error) {
	open.RLock()
	defer open.RUnlock()
	began := time.Now()
	timeout := answerTimeout()
	if *scenario != "" {
		// Removing a gibibyte may take longer than that. The p99 reports that, and the later steps still run.
		timeout *= 3
	}
	err := retry(g.ctx, timeout, operation)

	g.mutex.Lock()
	defer g.mutex.Unlock()
	g.latencies[kind] = append(g.latencies[kind], bystanderWait{name, time.Since(began)})
	if err != nil {
		g.failure = fmt.Sprintf("bystander %s was not served: %v", name, err)
	}
}

func (g *bystanderGroup) nativeHolder(ctx context.Context, origin bystanderOrigin, key string) (lockHolder, error) {
	client, err := origin.nativeClient(sessionTimeout())
	if err != nil {
		return lockHolder{}, err
	}
	lock, err := client.Lock(ctx, key)
	if err != nil {
		return lockHolder{}, err
	}

	return lockHolder{
		read: func(ctx context.Context) error { return errorOf(client.Get(ctx, key)) },
		write: func(ctx context.Context) error {
			return errorOf(client.Put(ctx, key, []byte("value"), oarlock.WithGuard(lock)))
		},
		lost: lock.Check,
	}, nil
}

func (g *bystanderGroup) etcdHolder(ctx context.Context, origin bystanderOrigin, key string) (lockHolder, error) {
	client, err := origin.etcdClient()
	if err != nil {
		return lockHolder{}, err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(sessionTimeout().Seconds())))
	if err != nil {
		return lockHolder{}, err
	}
	lock := concurrency.NewMutex(session, key)

	return lockHolder{
		read: func(ctx context.Context) error { return errorOf(client.Get(ctx, key)) },
		write: func(ctx context.Context) error {
			response, err := client.Txn(ctx).If(lock.IsOwner()).Then(clientv3.OpPut(key, "value")).Commit()
			if err == nil && !response.Succeeded {
				return errors.New("the key of its lock is gone")
			}
			return err
		},
		lost: func() error {
			select {
			case <-session.Done():
				return errors.New("its session has ended")
			default:
				return nil
			}
		},
	}, lock.Lock(ctx)
}

// zooKeeperHolder holds an ephemeral znode. A disconnection counts as a loss, because Curator then suspends its locks.
func (g *bystanderGroup) zooKeeperHolder(ctx context.Context, origin bystanderOrigin, path string) (lockHolder, error) {
	var disconnected atomic.Bool
	client, _, err := zk.Connect([]string{origin.member.address(zooKeeperPort)}, sessionTimeout(),
		zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(_, address string, _ time.Duration) (net.Conn, error) { return origin.dial(g.ctx, address) }),
		zk.WithEventCallback(func(event zk.Event) {
			if event.State == zk.StateDisconnected {
				disconnected.Store(true)
			}
		}))
	if err != nil {
		return lockHolder{}, err
	}
	err = abandonable(func() error { return errorOf(client.Create(path, nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))) })(ctx)
	disconnected.Store(false)

	return lockHolder{
		read: abandonable(func() error {
			_, _, err := client.Get(path)
			return err
		}),
		write: abandonable(func() error { return errorOf(client.Set(path, []byte("value"), -1)) }),
		lost: func() error {
			if disconnected.Load() {
				return errors.New("it was disconnected")
			}
			return nil
		},
	}, err
}

// abandonable makes an operation return when its context ends.
func abandonable(operation func() error) func(context.Context) error {
	return func(ctx context.Context) error {
		done := make(chan error, 1)
		go func() { done <- operation() }()
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }
