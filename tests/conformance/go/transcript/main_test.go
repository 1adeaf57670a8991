package main

import (
	"os"
	"path/filepath"
	"testing"
)

// Ids are random, so one in sixteen has a digit less than the others.
func TestNormaliseHidesHowLongAnIdIs(t *testing.T) {
	captured := map[string]string{"LEARNER": "9f3a5c0d12345678"}
	want := "Member <LEARNER> added as learner to cluster <id>\n"
	for _, text := range []string{
		"Member 9f3a5c0d12345678 added as learner to cluster ef37ad9dc622a7c4\n",
		"Member 9f3a5c0d12345678 added as learner to cluster  f37ad9dc622a7c4\n",
		"Member 9f3a5c0d12345678 added as learner to cluster    7ad9dc622a7c4\n",
	} {
		if got := normalise(text, captured); got != want {
			t.Errorf("normalise(%q) = %q, want %q", text, got, want)
		}
	}
	short := map[string]string{"LEARNER": "f3a5c0d12345678"}
	if got := normalise("Member  f3a5c0d12345678 added as learner to cluster ef37ad9dc622a7c4\n", short); got != want {
		t.Errorf("a member's short id is shown: %q", got)
	}
}

// An expected difference covers only the output for which it was written.
func TestAnExpectedDifferenceCoversItsOutputAlone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "expected")
	text := "# why\n3.4 3.5 ; etcdctl get a ; no reason\n| one\n| two\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	expected, err := readExpected(path)
	if err != nil || len(expected) != 1 {
		t.Fatalf("%v, %v", expected, err)
	}
	printed := stanza{"etcdctl get a", "one\ntwo\n"}
	if !expected[0].covers("3.5", printed) || expected[0].covers("3.6", printed) {
		t.Error("the versions do not count")
	}
	if expected[0].covers("3.5", stanza{printed.command, "one\n"}) {
		t.Error("any output is expected")
	}
}
