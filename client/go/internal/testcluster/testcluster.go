// Package testcluster keeps the clients of a test away from the cluster that the developer's environment names. The package
// oarlocktest writes its state, and the package oarlock reads it.
package testcluster

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	endpointsVariable = "OARLOCK_ENDPOINTS"
	// parentVariable is set in the child processes of a test.
	parentVariable = "OARLOCK_STARTED_BY_TEST"
	// Placeholder replaces the endpoints in the environment. It is no valid endpoint, so a child process fails with it.
	Placeholder = "oarlocktest://give-this-process-the-endpoint-of-a-test-cluster"
)

// InheritedEndpoints is the value of OARLOCK_ENDPOINTS with which the process has started.
var InheritedEndpoints = os.Getenv(endpointsVariable)

var (
	inheritedFile = settingsFile()
	isIsolated    atomic.Bool
)

var running struct {
	sync.Mutex
	endpoints []string
}

func settingsFile() [2]string {
	return [...]string{os.Getenv("OARLOCK_CONFIG"), os.Getenv("OARLOCK_CONTEXT")}
}

// Isolate hides the cluster of the environment, unless a test has started this process with a cluster of its choice.
func Isolate() {
	if os.Getenv(parentVariable) != "" && InheritedEndpoints != Placeholder {
		return
	}
	os.Setenv(parentVariable, "1")
	os.Setenv(endpointsVariable, Placeholder)
	isIsolated.Store(true)
}

// IsIsolated reports whether the cluster of the environment is hidden. A client in a package's variable may be older than that.
func IsIsolated() bool { return isIsolated.Load() }

// IsEnvironmentInherited reports whether the program has left the variables alone that name a cluster. A test that changes them has
// chosen its cluster.
func IsEnvironmentInherited() bool {
	unchanged := InheritedEndpoints
	if IsIsolated() {
		unchanged = Placeholder
	}
	return os.Getenv(endpointsVariable) == unchanged && settingsFile() == inheritedFile
}

// Add records the endpoint of a test cluster until remove is called.
func Add(endpoint string) (remove func()) {
	running.Lock()
	defer running.Unlock()
	running.endpoints = append(running.endpoints, endpoint)

	return func() {
		running.Lock()
		defer running.Unlock()
		index := slices.Index(running.endpoints, endpoint)
		running.endpoints = slices.Delete(running.endpoints, index, index+1)
	}
}

// Only returns the endpoint of the test cluster, and reports whether exactly one is running.
func Only() (string, bool) {
	running.Lock()
	defer running.Unlock()
	if len(running.endpoints) != 1 {
		return "", false
	}
	return running.endpoints[0], true
}
