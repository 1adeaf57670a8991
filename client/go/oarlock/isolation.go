package oarlock

import "oarlock.test/oarlock.git/client/go/internal/testcluster"

func isHiddenByTest(endpoints string) bool {
	return testcluster.IsIsolated() && endpoints == testcluster.Placeholder
}

// redirectInTest chooses the running cluster of oarlocktest in place of the environment's. It reports whether the environment with
// which the process has started still decides.
func (c *Config) redirectInTest() (hasInheritedCluster bool) {
	if len(c.Endpoints) == 1 && isHiddenByTest(c.Endpoints[0]) {
		// The program has read the variable itself.
		c.Endpoints = nil
	}
	if len(c.Endpoints) > 0 || c.ConfigFile != "" || c.Context != "" || !testcluster.IsEnvironmentInherited() {
		return false
	}
	endpoint, isRunning := testcluster.Only()
	if isRunning {
		c.Endpoints = []string{endpoint}
	}
	return !isRunning
}

// checkTestIsolation refuses a call in a test that would reach the cluster of the developer's environment.
func (c *Client) checkTestIsolation() *Error {
	if !c.hasInheritedCluster || !testcluster.IsIsolated() {
		return nil
	}
	return newError(ErrInvalid, "a test must not use the cluster of its environment by accident; make the client after "+
		"oarlocktest.Start while only one test cluster runs, or set Endpoints")
}
