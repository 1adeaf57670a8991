// Package isolation has a user's tests, for scenarios/fixtures.py. None may reach the cluster that the environment names.
package isolation

import (
	"os"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

var flagKey = os.Getenv("FLAG_KEY")

// The application's client exists before any test begins.
var earlyClient, _ = oarlock.NewClient(oarlock.Config{Timeout: time.Second})

func TestThatForgetsToStartACluster(t *testing.T) {
	if earlyClient != nil {
		earlyClient.Delete(t.Context(), flagKey)
	}
}

func TestWithACluster(t *testing.T) {
	cluster := oarlocktest.Start(t)
	TestThatForgetsToStartACluster(t)

	client, err := oarlock.NewClient(oarlock.Config{Timeout: oarlocktest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Put(t.Context(), flagKey, []byte("from the test")); err != nil {
		t.Fatal(err)
	}
	if record, err := cluster.Client().Get(t.Context(), flagKey); err != nil || string(record.Value) != "from the test" {
		t.Fatalf("the test's cluster lacks the key: %v", err)
	}
}
