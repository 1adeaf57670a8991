// Package testcluster keeps the clients of a test away from the cluster that the developer's environment names. The package
// oarlocktest writes its state, and the package oarlock reads it.
package testcluster

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

// IsLoaded is true in a program that imports oarlocktest. A client in a package's variable may be older than that.
var IsLoaded atomic.Bool

var inheritedVariables = clusterVariables()

var running struct {
	sync.Mutex
	endpoints []string
}

func clusterVariables() [3]string {
	return [...]string{os.Getenv("OARLOCK_ENDPOINTS"), os.Getenv("OARLOCK_CONFIG"), os.Getenv("OARLOCK_CONTEXT")}
}

// IsEnvironmentInherited reports whether the variables that name a cluster are those with which the process has started. A test
// that changes them has chosen its cluster.
func IsEnvironmentInherited() bool { return clusterVariables() == inheritedVariables }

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
