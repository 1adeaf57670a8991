package oarlock_test

import (
	"errors"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// startOldMember returns the endpoint of a server that knows no call, as a member of release 0.3 lacks some.
func startOldMember(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestOldMemberIsAvoided(t *testing.T) {
	endpoints := []string{startOldMember(t), oarlocktest.Start(t).Endpoint}
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: endpoints, DisableDiscovery: true})
	if _, err := client.Put(t.Context(), "/key", nil); err != nil {
		t.Fatal(err)
	}
}

func TestErrorNamesTheReleaseIfAllMembersAreOld(t *testing.T) {
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{startOldMember(t)}, DisableDiscovery: true})
	_, err := client.Put(t.Context(), "/key", nil)
	if !errors.Is(err, oarlock.ErrInvalid) || !strings.Contains(err.Error(), "0.4") {
		t.Fatalf("got %v", err)
	}
}
