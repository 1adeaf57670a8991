package oarlock

import (
	"errors"
	"strings"
	"testing"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

func TestPrefixRange(t *testing.T) {
	for prefix, want := range map[string]string{"/a/": "/a0", "a\xff\xff": "b", "\xff": "\x00", "": "\x00", "é": "ê"} {
		if got := string(prefixRange(prefix).GetRangeEnd()); got != want {
			t.Errorf("the range of %q ends at %q, want %q", prefix, got, want)
		}
	}
}

func TestCertaintyDecidesTheKind(t *testing.T) {
	for _, test := range []struct {
		code      pb.ErrorCode
		certainty pb.Certainty
		want      error
		temporary bool
		stored    bool
	}{
		{pb.ErrorCode_NO_LEADER, pb.Certainty_NOT_PROPOSED, ErrNotProposed, true, false},
		{pb.ErrorCode_NO_SPACE, pb.Certainty_NOT_PROPOSED, ErrNotProposed, false, false},
		{pb.ErrorCode_TOO_LARGE, pb.Certainty_NOT_PROPOSED, ErrInvalid, false, false},
		{pb.ErrorCode_FENCED, pb.Certainty_REJECTED, ErrFenced, false, true},
		{pb.ErrorCode_PERMISSION_DENIED, pb.Certainty_REJECTED, ErrRejected, false, false},
		{pb.ErrorCode_TIMED_OUT, pb.Certainty_UNKNOWN, ErrUnknown, true, false},
		{9999, pb.Certainty_CERTAINTY_UNSPECIFIED, ErrUnknown, true, false},
	} {
		err := errorFromDetails(&pb.Error{Code: test.code, Certainty: test.certainty})
		if !errors.Is(err, test.want) || err.temporary() != test.temporary || err.stored() != test.stored {
			t.Errorf("%v with %v gives %#v", test.code, test.certainty, err)
		}
	}
}

func TestRefusalsDuringAPauseHaveOneMessage(t *testing.T) {
	err := errorFromDetails(&pb.Error{Code: pb.ErrorCode_UNAVAILABLE, Message: "paused for 15 ms: no locks"})
	if err.Message != "no locks" || !err.paused() {
		t.Errorf("%#v", err)
	}
}

func TestWriteDeadlineStaysWhileAnAttemptIsUndecided(t *testing.T) {
	c := &Client{config: Config{Timeout: time.Second}}
	write := &call{write: new(pb.WriteOptions), epoch: new(clusterEpoch)}
	write.epoch.logTime.set(1_000_000)
	c.setWriteDeadline(write)
	first := write.write.NotAfterMs
	if first < 1_006_000 {
		t.Errorf("the deadline is %d", first)
	}
	write.epoch.logTime.set(2_000_000)
	write.undecided = true
	if c.setWriteDeadline(write); write.write.NotAfterMs != first {
		t.Error("the deadline has moved")
	}
	write.undecided = false
	if c.setWriteDeadline(write); write.write.NotAfterMs < 2_006_000 {
		t.Error("the deadline has not moved after a refusal")
	}
	write.epoch.logTime.set(0)
	if c.setWriteDeadline(write); write.write.NotAfterMs != 0 {
		t.Error("a write has a deadline in a cluster without log time")
	}
}

func TestWatchResumesBehindWhatWasDelivered(t *testing.T) {
	created := &pb.WatchFrame{Kind: &pb.WatchFrame_Created_{Created: &pb.WatchFrame_Created{NextRevision: 21}}}
	events := &pb.WatchFrame{Kind: &pb.WatchFrame_Events_{Events: &pb.WatchFrame_Events{ThroughRevision: 6}}}
	progress := &pb.WatchFrame{Kind: &pb.WatchFrame_Progress_{Progress: &pb.WatchFrame_Progress{ThroughRevision: 8}}}
	page := &pb.WatchFrame{Kind: &pb.WatchFrame_Resync{Resync: &pb.WatchFrame_ResyncFrame{Revision: 20}}}
	lastPage := &pb.WatchFrame{Kind: &pb.WatchFrame_Resync{Resync: &pb.WatchFrame_ResyncFrame{Revision: 20, Last: true}}}
	for _, test := range []struct {
		start uint64
		frame *pb.WatchFrame
		want  uint64
	}{{0, created, 21}, {3, created, 3}, {3, events, 7}, {3, progress, 9}, {50, progress, 50}, {3, page, 3}, {3, lastPage, 21}} {
		if got := resumeAfter(test.start, test.frame); got != test.want {
			t.Errorf("from %d after %v: got %d, want %d", test.start, test.frame, got, test.want)
		}
	}
}

func TestInstanceRecord(t *testing.T) {
	instance, ok := decodeInstance("web-1", []byte(`{"address":"::1","port":8080,"colour":"red"}`))
	encoded, err := instance.encode()
	want := `{"address":"::1","port":8080,"weight":100,"health":"passing"}`
	if !ok || err != nil || string(encoded) != want || instance.HostPort() != "[::1]:8080" {
		t.Errorf("got %s, %v", encoded, err)
	}
	for _, address := range []string{"10.0.0.1", "web-1.example.com", "db_1.internal."} {
		if problem := (Instance{Address: address, Health: HealthPassing}).problem(); problem != "" {
			t.Error(problem)
		}
	}
	for _, address := range []string{"", "10.0.0", "10.0.0.1:80", "a b", "-a", "http://a", "256.1.1.1", strings.Repeat("a.", 128)} {
		if (Instance{Address: address, Health: HealthPassing}).problem() == "" {
			t.Errorf("the address %q is accepted", address)
		}
	}
}
