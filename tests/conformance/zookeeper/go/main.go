// Command go checks go-zookeeper against an ensemble, whose addresses are its only argument, joined by commas.
//
// It prints `ok NAME` or `FAIL NAME: why` for each check. A line `ensemble COMMAND` asks clients.py to control a member; the
// reply arrives on standard input.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

// timeout limits each wait for an event or a state.
const timeout = 30 * time.Second

var (
	servers []string
	open    = zk.WorldACL(zk.PermAll)
	replies = bufio.NewScanner(os.Stdin)
)

type check struct {
	name string
	run  func(*fixture)
}

// fixture is the environment of one check: a client, and an empty znode for the check alone.
type fixture struct {
	*client
	root    string
	clients []*client
}

// client is a session whose network a check can cut.
type client struct {
	*zk.Conn
	expired chan struct{}

	mutex   sync.Mutex
	socket  net.Conn
	offline bool
}

func (c *client) dial(network, address string, limit time.Duration) (net.Conn, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.offline {
		return nil, errors.New("the check has cut the network")
	}
	socket, err := net.DialTimeout(network, address, limit)
	if err == nil {
		c.socket = socket
	}
	return socket, err
}

// cut closes the connection, and prevents new ones until heal is called.
func (c *client) cut() {
	c.mutex.Lock()
	c.offline = true
	c.socket.Close()
	c.mutex.Unlock()
	eventually("the loss of the connection", func() bool { return c.State() != zk.StateHasSession })
}

func (c *client) heal() {
	c.mutex.Lock()
	c.offline = false
	c.mutex.Unlock()
	c.awaitSession()
}

// awaitSession waits until the client is connected, and has seen all earlier writes of other clients.
func (c *client) awaitSession() {
	eventually("a session", func() bool {
		if c.State() != zk.StateHasSession {
			return false
		}
		_, err := c.Sync("/")
		return err == nil
	})
}

func (f *fixture) connect(addresses []string, sessionTimeout time.Duration) *client {
	c := &client{expired: make(chan struct{})}
	markExpired := sync.OnceFunc(func() { close(c.expired) })
	onEvent := func(event zk.Event) {
		if event.State == zk.StateExpired {
			markExpired()
		}
	}
	conn, _, err := zk.Connect(addresses, sessionTimeout, zk.WithDialer(c.dial), zk.WithEventCallback(onEvent),
		zk.WithLogger(log.Default()), zk.WithLogInfo(false))
	must(err)
	c.Conn = conn
	f.clients = append(f.clients, c)
	c.awaitSession()
	return c
}

func (f *fixture) another() *client { return f.connect(servers, timeout) }

// create makes a persistent znode below the root, and returns its path.
func (f *fixture) create(name, data string) string {
	return value(f.Create(f.root+"/"+name, []byte(data), zk.FlagPersistent, open))
}

func (c *client) stat(path string) *zk.Stat {
	_, stat, err := c.Get(path)
	must(err)
	return stat
}

func (c *client) data(path string) string {
	data, _, err := c.Get(path)
	must(err)
	return string(data)
}

func (c *client) has(path string) bool {
	found, _, err := c.Exists(path)
	must(err)
	return found
}

// fail ends a check, and names the lines of this program that led to the failure.
func fail(format string, arguments ...any) {
	var places []string
	for depth := 1; ; depth++ {
		_, file, line, found := runtime.Caller(depth)
		if !found {
			break
		}
		if name := file[strings.LastIndex(file, "/")+1:]; strings.HasSuffix(name, "_checks.go") {
			places = append(places, fmt.Sprintf("%s:%d", name, line))
		}
	}
	panic(fmt.Sprintf("%s (%s)", fmt.Sprintf(format, arguments...), strings.Join(places, ", ")))
}

func must(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func value[T any](result T, err error) T {
	must(err)
	return result
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T any](got, want T) {
	if !reflect.DeepEqual(got, want) {
		fail("got %+v, want %+v", got, want)
	}
}

func eventually(what string, condition func() bool) {
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			fail("waited in vain for %s", what)
		}
	}
}

func expectEvent(events <-chan zk.Event, kind zk.EventType, path string) {
	select {
	case event := <-events:
		equal(fmt.Sprint(event.Type, " ", event.Path), fmt.Sprint(kind, " ", path))
	case <-time.After(timeout):
		fail("no %v for %s", kind, path)
	}
}

// control sends a command of servers.py to the runner, and returns its result.
func control(command string) string {
	fmt.Println("ensemble", command)
	replies.Scan()
	result, succeeded := strings.CutPrefix(replies.Text(), "ok")
	if !succeeded {
		fail("%s: %s", command, replies.Text())
	}
	return strings.TrimSpace(result)
}

func run(c check) (failure any) {
	f := &fixture{root: "/" + c.name}
	defer func() {
		failure = recover()
		for _, client := range f.clients {
			client.Close()
		}
	}()
	f.client = f.another()
	value(f.Create(f.root, nil, zk.FlagPersistent, open))
	c.run(f)
	return nil
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go HOST:PORT,...")
	}
	servers = strings.Split(os.Args[1], ",")
	checks := slices.Concat(znodeChecks, wordChecks, sessionChecks)
	for _, c := range checks {
		if failure := run(c); failure != nil {
			fmt.Printf("FAIL %s: %v\n", c.name, failure)
		} else {
			fmt.Println("ok", c.name)
		}
	}
	fmt.Printf("1..%d\n", len(checks))
}
