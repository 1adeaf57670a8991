package oarlock_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// testClient is a client whose log a test can read, and whose connections it can count and cut.
type testClient struct {
	*oarlock.Client
	log   logBuffer
	dials atomic.Int64
	// connect makes the connections. The mutex protects it after the first call.
	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu          sync.Mutex
	isCutOff    bool
	connections []net.Conn
}

func newTestClient(t *testing.T, endpoint string, config oarlock.Config) *testClient {
	c := &testClient{connect: new(net.Dialer).DialContext}
	config.Endpoints = []string{endpoint}
	config.Logger = slog.New(slog.NewTextHandler(&c.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(c.dial))
	c.Client = oarlocktest.Connect(t, config)
	t.Cleanup(c.reconnect)
	return c
}

func (c *testClient) dial(ctx context.Context, address string) (net.Conn, error) {
	c.dials.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isCutOff {
		return nil, errors.New("the network is down")
	}
	conn, err := c.connect(ctx, "tcp", address)
	if err == nil {
		c.connections = append(c.connections, conn)
	}
	return conn, err
}

func (c *testClient) cutOff() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCutOff = true
	for _, conn := range c.connections {
		conn.Close()
	}
	c.connections = nil
}

func (c *testClient) reconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCutOff = false
}

func (c *testClient) waitForLog(t *testing.T, text string) {
	t.Helper()
	oarlocktest.WaitFor(t, "a log line with "+text, func() bool { return c.log.count(text) > 0 })
}

// eventually repeats a call until it succeeds.
func eventually[T any](t *testing.T, call func() (T, error)) (result T) {
	t.Helper()
	oarlocktest.WaitFor(t, "a successful call", func() bool {
		var err error
		result, err = call()
		return err == nil
	})
	return result
}
