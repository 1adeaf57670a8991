// Package testcluster starts a real member for the tests of this module.
package testcluster

import (
	"bufio"
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// Timeout is long enough for everything, even on a loaded machine.
const Timeout = time.Minute

// Start runs a cluster of one member until the test ends, and returns its endpoint. The variable TEST_PROGRAMS must
// name the folder of the program oarlock. With -short, the test is skipped.
func Start(t testing.TB) string {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a member")
	}
	programs := os.Getenv("TEST_PROGRAMS")
	if programs == "" {
		t.Fatal("this test needs a member: run `make test-clients`, set TEST_PROGRAMS to the folder of oarlock, or pass -short")
	}
	command := exec.Command(filepath.Join(programs, "oarlock"), "dev", "--nodes=1", "--port=0")
	command.Env = []string{"TMPDIR=" + t.TempDir()}
	output, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var messages strings.Builder
	command.Stderr = &messages
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
		if t.Failed() {
			t.Logf("the member's messages:\n%s", &messages)
		}
	})
	line, err := bufio.NewReader(output).ReadString('\n')
	endpoint, ok := strings.CutPrefix(strings.TrimSpace(line), "export OARLOCK_ENDPOINTS=")
	if !ok {
		t.Fatalf("oarlock dev printed %q: %v", line, err)
	}
	return endpoint
}

// Run runs the program oarlock with a member's endpoint.
func Run(t testing.TB, endpoint string, args ...string) {
	t.Helper()
	command := exec.Command(filepath.Join(os.Getenv("TEST_PROGRAMS"), "oarlock"), args...)
	command.Env = []string{"OARLOCK_ENDPOINTS=" + endpoint}
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("oarlock %v: %v: %s", args, err, output)
	}
}

// Connect returns a client with long timeouts, which is closed when the test ends.
func Connect(t testing.TB, config oarlock.Config) *oarlock.Client {
	t.Helper()
	config.SessionTimeout = cmp.Or(config.SessionTimeout, Timeout)
	config.Timeout = Timeout
	client, err := oarlock.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// WaitFor waits until the condition holds, and fails the test after Timeout.
func WaitFor(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Timeout); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}
