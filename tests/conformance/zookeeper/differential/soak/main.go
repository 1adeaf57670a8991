// Command soak checks the guarantees of sessions, order and watches while it kills and pauses three members.
//
// It controls the ensemble through compare.py: it prints "control COMMAND", and reads "ok RESULT" from standard input.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

const (
	writerCount = 4
	// Longest pause of a member. It is above every timeout of the members, and above a third of the clients'.
	longestPause = 15 * time.Second
	// Limit on the resident memory of a member.
	residentBytesMax = 768 << 20
)

// soak is the state that the clients and the faults share. Members count from 0.
type soak struct {
	members    []string
	input      *bufio.Reader
	random     *rand.Rand
	violations chan error

	writes, reads, events, reconnects, badClients atomic.Int64
}

// control sends a command to compare.py, and returns its result.
func (s *soak) control(words ...any) string {
	fmt.Println(append([]any{"control"}, words...)...)
	line, _ := s.input.ReadString('\n')
	result, isOk := strings.CutPrefix(line, "ok")
	if !isOk {
		fail(fmt.Errorf("%v: %s", words, line))
	}
	return strings.TrimSpace(result)
}

func (s *soak) number(words ...any) int {
	number, err := strconv.Atoi(s.control(words...))
	if err != nil {
		fail(err)
	}
	return number
}

func (s *soak) sleepUpTo(limit time.Duration) {
	time.Sleep(time.Duration(s.random.Int64N(int64(limit))))
}

// strike kills, stops or pauses some members, and lets them come back.
func (s *soak) strike() {
	leader := s.number("leader")
	follower := (leader+s.random.IntN(2))%3 + 1
	choices := [][]int{{leader}, {leader}, {follower}, {follower}, {leader, follower}, {1, 2, 3}}
	victims := choices[s.random.IntN(len(choices))]
	action := []string{"kill", "stop", "pause", "pause"}[s.random.IntN(4)]
	if action == "pause" {
		s.signal(victims, syscall.SIGSTOP)
		s.sleepUpTo(longestPause)
		s.signal(victims, syscall.SIGCONT)
		return
	}
	for _, victim := range victims {
		s.control(action, victim)
	}
	s.sleepUpTo(4 * time.Second)
	for _, victim := range victims {
		s.control("start", victim)
	}
	s.control("wait")
}

func (s *soak) signal(victims []int, signal syscall.Signal) {
	for _, victim := range victims {
		if err := syscall.Kill(s.number("pid", victim), signal); err != nil {
			fail(err)
		}
	}
}

// residentBytes returns the memory of the largest member.
func (s *soak) residentBytes() (largest int) {
	for member := range s.members {
		bytes, err := wire.ResidentBytes(s.number("pid", member+1))
		if err != nil {
			fail(err)
		}
		largest = max(largest, bytes)
	}
	return largest
}

// start runs a client until it finds a violation.
func (s *soak) start(name string, run func(*client) error) {
	c := &client{soak: s, random: rand.New(rand.NewPCG(s.random.Uint64(), 0))}
	go func() { s.violations <- fmt.Errorf("%s: %w", name, run(c)) }()
}

func fail(err error) {
	fmt.Println("FAIL soak:", err)
	os.Exit(1)
}

func main() {
	members := flag.String("members", "", "addresses of three members, joined by commas")
	duration := flag.Duration("duration", time.Minute, "time with faults")
	seed := flag.Uint64("seed", 1, "seed of the faults and the requests")
	flag.Parse()
	s := &soak{
		members:    strings.Split(*members, ","),
		input:      bufio.NewReader(os.Stdin),
		random:     rand.New(rand.NewPCG(*seed, 0)),
		violations: make(chan error, 3*writerCount),
	}
	for index := range writerCount {
		znode := &counterZnode{path: fmt.Sprint("/counter-", index), created: make(chan struct{})}
		s.start("writer of "+znode.path, znode.write)
		select {
		case <-znode.created:
		case err := <-s.violations:
			fail(err)
		}
		s.start("watcher of "+znode.path, znode.watch)
	}
	s.start("bad client", misbehave)

	var faults, residentBytes int
	for end := time.Now().Add(*duration); time.Now().Before(end); faults++ {
		s.strike()
		residentBytes = max(residentBytes, s.residentBytes())
		select {
		case err := <-s.violations:
			fail(fmt.Errorf("after %d faults: %w", faults+1, err))
		case <-time.After(2 * time.Second):
		}
	}
	fmt.Printf("# seed %d: %d faults, %d writes, %d reads, %d events, %d reconnects, %d bad clients, at most %d MiB\n", *seed, faults,
		s.writes.Load(), s.reads.Load(), s.events.Load(), s.reconnects.Load(), s.badClients.Load(), residentBytes>>20)
	switch {
	case min(s.writes.Load(), s.events.Load(), s.reconnects.Load(), s.badClients.Load()) < int64(faults):
		fail(fmt.Errorf("the clients did too little to show anything"))
	case residentBytes > residentBytesMax:
		fail(fmt.Errorf("a member had more than %d MiB", residentBytesMax>>20))
	}
	fmt.Println("ok soak")
}
