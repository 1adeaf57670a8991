package oarlock

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"testing"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// vectorStep is a step of a case in binding_vectors.json.
type vectorStep struct {
	At                    int
	Failure, Given        bool
	Check, Expect, Member string
	Survey, Discovered    []string
}

// take returns the result of the step in the words of the vectors, and the member that a survey has chosen.
func (s vectorStep) take(binding *clusterBinding, members map[string]*clusterIdentity) (result, member string) {
	now := time.Unix(int64(1000+s.At), 0)
	if s.Failure {
		binding.noteFailure(now)
		return "", ""
	}
	if s.Check != "" {
		if isUsable, change := binding.check(endpointAnswer{members[s.Check], s.Given}); isUsable {
			return cmp.Or(string(change), "use"), ""
		}
		return "skip", ""
	}

	names := slices.Concat(s.Survey, s.Discovered)
	var answers []endpointAnswer
	for i, name := range names {
		answers = append(answers, endpointAnswer{members[name], i < len(s.Survey)})
	}
	unchanged := "stay"
	if binding.own == nil {
		unchanged = "bound"
	}
	if position, change := binding.choose(answers, now); position >= 0 {
		return cmp.Or(string(change), unchanged), names[position]
	}
	return "none", ""
}

func TestVectorsOfAllClients(t *testing.T) {
	var vectors struct {
		Members map[string]*clusterIdentity
		Cases   []struct {
			Name, Pinned string
			Given        int
			Steps        []vectorStep
		}
	}
	content, err := os.ReadFile("../../../tests/clients/binding_vectors.json")
	if err := cmp.Or(err, json.Unmarshal(content, &vectors)); err != nil || len(vectors.Cases) == 0 {
		t.Fatalf("cannot read the vectors: %v", err)
	}
	for _, test := range vectors.Cases {
		binding := &clusterBinding{givenCount: test.Given, pinnedLineage: test.Pinned}
		for i, step := range test.Steps {
			if result, member := step.take(binding, vectors.Members); result != step.Expect || member != step.Member {
				t.Errorf("%s, step %d: got %q at %q, want %q at %q", test.Name, i, result, member, step.Expect, step.Member)
			}
		}
	}
}

func TestEveryAddressOfANameGetsItsTurn(t *testing.T) {
	failed := "b:1"
	for _, want := range []string{"c:1", "a:1", "b:1"} {
		if failed = rotateAfter([]string{"b:1", "a:1", "c:1"}, failed)[0]; failed != want {
			t.Errorf("got %s, want %s", failed, want)
		}
	}
}

func TestGivenEndpointFollowsAnUnreachableDiscoveredOne(t *testing.T) {
	members, _ := newMemberSet(&Config{Endpoints: []string{"balancer:1"}})
	members.learn(&pb.ListMembersResponse{Members: []*pb.Member{{ClientUrls: []string{"http://a:1", "http://b:1"}}}})
	for _, want := range []string{"balancer:1", "a:1", "balancer:1", "b:1", "balancer:1", "a:1"} {
		next := members.next()
		if next.hostPort != want {
			t.Fatalf("got %s, want %s", next.hostPort, want)
		}
		members.noteUnusable(next, nil)
	}
}
