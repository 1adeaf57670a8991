// Package oarlocktest tests programs against a real member of Oarlock, and makes them lose locks, leads and shards.
//
//	cluster := oarlocktest.Start(t)
//	go serve(t.Context(), cluster.Client())
//	cluster.RevokeLead("billing")
//
// In a program that imports this package, no client uses the cluster that the inherited environment names, nor 127.0.0.1:2379 by
// default. A client without Endpoints connects to the test cluster if exactly one runs when the client is made. Otherwise its calls
// fail. The package makes OARLOCK_ENDPOINTS invalid, so give child processes the cluster's Endpoint.
//
// The package runs the program oarlock from the PATH, or from the folder that the variable TEST_PROGRAMS names. All functions
// fail the test after an error, so call them from the test's goroutine.
package oarlocktest

import (
	"bufio"
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"oarlock.test/oarlock.git/client/go/internal/testcluster"
	"oarlock.test/oarlock.git/client/go/oarlock"
	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Timeout limits every wait of this package. It is long enough for a loaded machine.
const Timeout = time.Minute

func init() { testcluster.Isolate() }

// InheritedEndpoints returns the value that OARLOCK_ENDPOINTS had before this package replaced it, for a test that uses that cluster
// on purpose.
func InheritedEndpoints() string { return testcluster.InheritedEndpoints }

// Cluster is a cluster of one member that belongs to one test.
type Cluster struct {
	// Endpoint is the member's address on the loopback interface, for [oarlock.Config] or OARLOCK_ENDPOINTS.
	Endpoint string

	t testing.TB
}

// Start runs an empty cluster until the test ends. With -short, it skips the test.
func Start(t testing.TB) *Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a member of Oarlock")
	}
	command := newCommand("dev", "--nodes=1", "--port=0")
	command.Env = []string{"TMPDIR=" + t.TempDir()}
	output, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var messages strings.Builder
	command.Stderr = &messages
	if err := command.Start(); err != nil {
		t.Fatalf("cannot start a member: %v; add the folder of oarlock to PATH, name it in TEST_PROGRAMS, or pass -short", err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
		if t.Failed() {
			t.Logf("the member's messages:\n%s", &messages)
		}
	})

	defer time.AfterFunc(Timeout, func() { command.Process.Kill() }).Stop()
	line, err := bufio.NewReader(output).ReadString('\n')
	endpoint, ok := strings.CutPrefix(strings.TrimSpace(line), "export OARLOCK_ENDPOINTS=")
	if !ok {
		t.Fatalf("oarlock dev printed %q: %v", line, err)
	}
	cluster := &Cluster{Endpoint: endpoint, t: t}
	cluster.waitForReleaseLevel()
	t.Cleanup(testcluster.Add(endpoint))
	return cluster
}

// waitForReleaseLevel waits until the cluster has all features of its program, which is a moment after its first election.
func (c *Cluster) waitForReleaseLevel() {
	c.t.Helper()
	conn := c.dial()
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	WaitFor(c.t, "the release level", func() bool {
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, new(pb.StatusRequest))
		return err == nil && status.GetUpgrade().GetLevel() == status.GetUpgrade().GetProgramLevel()
	})
}

func (c *Cluster) dial() *grpc.ClientConn {
	c.t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(c.Endpoint, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		c.t.Fatal(err)
	}
	return conn
}

func newCommand(args ...string) *exec.Cmd {
	command := exec.Command(filepath.Join(os.Getenv("TEST_PROGRAMS"), "oarlock"), args...)
	endWithParent(command)
	return command
}

// Client returns a new client with its own session, as another process would have. For other settings, use [Connect].
func (c *Cluster) Client() *oarlock.Client {
	c.t.Helper()
	return Connect(c.t, oarlock.Config{Endpoints: []string{c.Endpoint}})
}

// Run runs the command line against the cluster, as in Run("pool", "drain", "carts", "a"), and returns its standard output.
func (c *Cluster) Run(args ...string) string {
	c.t.Helper()
	command := newCommand(args...)
	command.Env = []string{"OARLOCK_ENDPOINTS=" + c.Endpoint}
	var messages strings.Builder
	command.Stderr = &messages
	output, err := command.Output()
	if err != nil {
		c.t.Fatalf("oarlock %v: %v: %s%s", args, err, output, &messages)
	}
	return string(output)
}

// Connect returns a client that is closed when the test ends. Both of its timeouts default to [Timeout].
func Connect(t testing.TB, config oarlock.Config) *oarlock.Client {
	t.Helper()
	if len(config.Endpoints) == 0 {
		t.Fatal("set Endpoints to the Endpoint of a test cluster; the default may be a cluster that is in use")
	}
	config.SessionTimeout = cmp.Or(config.SessionTimeout, Timeout)
	config.Timeout = cmp.Or(config.Timeout, Timeout)
	client, err := oarlock.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// WaitFor waits until the condition holds, and fails the test after [Timeout].
func WaitFor(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Timeout); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}
