package oarlocktest_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// packageClient is made before any test runs, like that of a program with a global client.
var packageClient, _ = oarlock.NewClient(oarlock.Config{})

func TestClientsAvoidTheClusterOfTheEnvironment(t *testing.T) {
	if os.Getenv("IS_CHILD") == "" {
		inUse := oarlocktest.Start(t)
		command := exec.Command(os.Args[0], "-test.run="+t.Name())
		command.Env = append(os.Environ(), "IS_CHILD=1", "OARLOCK_STARTED_BY_TEST=", "OARLOCK_ENDPOINTS="+inUse.Endpoint, "GORACE=atexit_sleep_ms=0")
		if output, err := command.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		if keys := inUse.Run("get", "--prefix", "/"); strings.Contains(keys, "/accident") || !strings.Contains(keys, "/intended") {
			t.Errorf("the cluster of the environment has these keys: %s", keys)
		}
		return
	}

	put := func(config oarlock.Config, key string) error {
		client, err := oarlock.NewClient(config)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		_, err = client.Put(t.Context(), key, nil)
		return err
	}
	wantRefusal := func(situation string, err error) {
		if !errors.Is(err, oarlock.ErrInvalid) || !strings.Contains(err.Error(), "oarlocktest.Start") {
			t.Errorf("%s: got %v", situation, err)
		}
	}
	wantRefusal("without a test cluster", put(oarlock.Config{}, "/accident"))

	cluster := oarlocktest.Start(t)
	if err := put(oarlock.Config{}, "/accident"); err != nil || !strings.Contains(cluster.Run("get", "--prefix", "/"), "/accident") {
		t.Errorf("the write has not reached the test cluster: %v", err)
	}
	if err := put(oarlock.Config{Endpoints: []string{os.Getenv("OARLOCK_ENDPOINTS")}}, "/accident"); err != nil {
		t.Errorf("a program that reads the variable itself: %v", err)
	}
	if exec.Command(filepath.Join(os.Getenv("TEST_PROGRAMS"), "oarlock"), "put", "/accident", "child").Run() == nil {
		t.Error("a child process has reached a cluster")
	}
	_, err := packageClient.Put(t.Context(), "/accident", nil)
	wantRefusal("a client from before the test", err)

	oarlocktest.Start(t)
	wantRefusal("with two test clusters", put(oarlock.Config{}, "/accident"))
	if err := put(oarlock.Config{Endpoints: []string{oarlocktest.InheritedEndpoints()}}, "/intended"); err != nil {
		t.Error(err)
	}
}

func TestChildProcessUsesTheClusterThatItsTestNames(t *testing.T) {
	if os.Getenv("IS_CHILD") != "" {
		if _, err := packageClient.Put(t.Context(), "/intended", nil); err != nil {
			t.Fatal(err)
		}
		return
	}
	command := exec.Command(os.Args[0], "-test.run="+t.Name())
	command.Env = append(os.Environ(), "IS_CHILD=1", "OARLOCK_ENDPOINTS="+oarlocktest.Start(t).Endpoint, "GORACE=atexit_sleep_ms=0")
	if output, err := command.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}
