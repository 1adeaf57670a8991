// Command clientv3 is a driver for etcd's Go client, with the calls of ../../README.md that the trial needs, and
// "contenders" and "revoke". It sets DialKeepAliveTime and WithRequireLeader, as the manual advises.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	// attemptTimeout ends a call that should not wait. The trial repeats it.
	attemptTimeout = 2 * time.Second
	retryPause     = 50 * time.Millisecond
)

type request struct {
	ID                                        uint64
	Call, As, Name, Hold, Key, Prefix, Stream string
	Value                                     string
	After                                     int64

	Endpoints      []string
	SessionTimeout int `json:"session_timeout"`
	// UsesLockCall selects the server's call Lock in place of concurrency.Mutex.
	UsesLockCall bool `json:"uses_lock_call"`
	// LeaseEndpoint is the only member at which the lease is kept alive, if it is set.
	LeaseEndpoint string `json:"lease_endpoint"`
}

type object = map[string]any

type driver struct {
	client       *clientv3.Client
	session      *concurrency.Session
	usesLockCall bool
	named        sync.Map // the key of each lock, and the channel of each watch
	output       sync.Mutex
}

var requireLeader = clientv3.WithRequireLeader(context.Background())

func main() {
	log.SetFlags(0)
	var d driver
	for input := json.NewDecoder(os.Stdin); ; {
		r := new(request)
		if err := input.Decode(r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			if result, err := d.execute(r); err != nil {
				d.print(object{"id": r.ID, "error": "Unknown", "message": err.Error()})
			} else {
				d.print(object{"id": r.ID, "ok": result})
			}
		}()
	}
}

func (d *driver) print(line object) {
	var clock unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &clock); err != nil {
		log.Fatal(err)
	}
	line["at"] = clock.Nano()
	d.output.Lock()
	defer d.output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) execute(r *request) (object, error) {
	ctx, cancel := context.WithTimeout(requireLeader, attemptTimeout)
	defer cancel()
	switch r.Call {
	case "connect":
		return object{}, d.connect(r)
	case "lock":
		return object{"token": 0}, d.lock(r)
	case "release":
		key, _ := d.named.Load(r.Hold)
		_, err := d.client.Delete(ctx, key.(string))
		return object{}, err
	case "revoke":
		_, err := d.client.Delete(ctx, r.Name+"/", clientv3.WithPrefix())
		return object{}, err
	case "contenders":
		found, err := d.client.Get(requireLeader, r.Name+"/", clientv3.WithPrefix())
		if err != nil {
			return nil, err
		}
		return object{"count": found.Count}, nil
	case "put":
		written, err := d.client.Put(ctx, r.Key, r.Value)
		if err != nil {
			return nil, err
		}
		return object{"revision": written.Header.Revision}, nil
	case "watch":
		d.named.Store(r.As, d.watch(r.Prefix, r.After))
		return object{}, nil
	case "next":
		events, _ := d.named.Load(r.Stream)
		event := <-events.(chan *clientv3.Event)
		return object{"revision": event.Kv.ModRevision, "events": [][]string{{string(event.Kv.Key), string(event.Kv.Value)}}}, nil
	}
	return nil, fmt.Errorf("unknown call %q", r.Call)
}

func newClient(endpoints ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:            endpoints,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 2 * time.Second,
		DialOptions:          []grpc.DialOption{grpc.WithChainStreamInterceptor(logStreamEnds)},
		Logger:               zap.NewNop(),
	})
}

func (d *driver) connect(r *request) (err error) {
	d.usesLockCall = r.UsesLockCall
	if d.client, err = newClient(r.Endpoints...); err != nil {
		return err
	}
	leases := d.client
	if r.LeaseEndpoint != "" {
		if leases, err = newClient(r.LeaseEndpoint); err != nil {
			return err
		}
	}
	// A session with WithRequireLeader would end at the first member without a leader, although its lease lives.
	d.session, err = concurrency.NewSession(leases, concurrency.WithTTL(r.SessionTimeout))
	return err
}

// lock repeats its request with the same lease until it has the lock, and then reports the loss of its key or lease.
func (d *driver) lock(r *request) error {
	revision, err := d.tryLock(r.Name)
	for ; err != nil; revision, err = d.tryLock(r.Name) {
		log.Printf("%s is requested again: %v", r.Name, err)
		select {
		case <-d.session.Done():
			return errors.New("the lease has ended")
		case <-time.After(retryPause):
		}
	}

	key := fmt.Sprintf("%s/%x", r.Name, d.session.Lease())
	d.named.Store(r.As, key)
	go func() {
		for events := d.watch(key, revision); ; {
			select {
			case <-d.session.Done():
				d.print(object{"notice": "lost", "hold": r.As, "cause": "expired"})
				return
			case event := <-events:
				if event.Type == clientv3.EventTypeDelete {
					d.print(object{"notice": "lost", "hold": r.As, "cause": "deleted"})
					return
				}
			}
		}
	}()
	return nil
}

// tryLock waits for a lock, and returns a revision at which this client held it.
func (d *driver) tryLock(name string) (int64, error) {
	if !d.usesLockCall {
		mutex := concurrency.NewMutex(d.session, name)
		if err := mutex.Lock(requireLeader); err != nil {
			return 0, err
		}
		return mutex.Header().Revision, nil
	}

	// The generated types of this call are in the module of etcd's server, which takes minutes to compile.
	fields := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name)
	fields = protowire.AppendVarint(protowire.AppendTag(fields, 2, protowire.VarintType), uint64(d.session.Lease()))
	request := new(emptypb.Empty)
	request.ProtoReflect().SetUnknown(fields)
	// Like LockResponse, this type has the header as its first field, and no other that it needs.
	response := new(etcdserverpb.CompactionResponse)
	if err := d.client.ActiveConnection().Invoke(requireLeader, "/v3lockpb.Lock/Lock", request, response); err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

// watch passes on the events of a key. It watches again when a member without a leader has ended the watch.
func (d *driver) watch(key string, after int64) chan *clientv3.Event {
	events := make(chan *clientv3.Event)
	go func() {
		for ; ; time.Sleep(retryPause) {
			for response := range d.client.Watch(requireLeader, key, clientv3.WithRev(after+1)) {
				after = max(after, response.CompactRevision-1)
				for _, event := range response.Events {
					after = event.Kv.ModRevision
					events <- event
				}
			}
		}
	}()
	return events
}

// loggedStream logs the error that ends a stream. The client hides it when it opens the stream again.
type loggedStream struct {
	grpc.ClientStream
	method string
}

func (s loggedStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if err != nil {
		log.Printf("%s has ended: %v", s.method, err)
	}
	return err
}

func logStreamEnds(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil {
		return nil, err
	}
	return loggedStream{stream, method}, nil
}
