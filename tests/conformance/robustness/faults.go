package main

import (
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const memberCount = 3

// A cluster is controlled through cluster.sh, which numbers the members from 1.
type cluster struct {
	script string
	dir    string
}

// control runs an action of cluster.sh, and returns its output.
func (c cluster) control(action string, arguments ...string) (string, error) {
	command := exec.Command(c.script, append([]string{action, c.dir}, arguments...)...)
	command.Stderr = os.Stderr
	output, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("cluster.sh %s: %w", action, err)
	}
	return strings.TrimSpace(string(output)), nil
}

// reset empties the cluster, because the validator's model begins at revision 1. It returns the members' endpoints.
func (c cluster) reset() ([]string, error) {
	if _, err := c.control("reset"); err != nil {
		return nil, err
	}
	joined, err := c.control("endpoints")
	if err != nil {
		return nil, err
	}
	endpoints := strings.Split(joined, ",")
	if len(endpoints) != memberCount {
		return nil, fmt.Errorf("the cluster has %d members, and needs %d", len(endpoints), memberCount)
	}
	return endpoints, nil
}

func (c cluster) copyLogs(target string) error {
	if err := os.MkdirAll(target, 0o700); err != nil {
		return err
	}
	for member := 1; member <= memberCount; member++ {
		name := fmt.Sprintf("n%d.log", member)
		content, err := os.ReadFile(filepath.Join(c.dir, name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(target, name), content, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// A victim is a member, given by the distance of its number from the leader's.
type victim int

const (
	leader victim = iota
	firstFollower
	secondFollower
)

// A fault takes some members out of service for a while.
type fault struct {
	action   string // an action of cluster.sh: kill, term or pause
	victims  []victim
	duration time.Duration
}

// planFaults returns every kind of fault once, so that no seed makes an easy run.
func planFaults(seed uint64) []fault {
	random := rand.New(rand.NewPCG(seed, 0))
	follower := func() victim { return firstFollower + victim(random.IntN(2)) }
	milliseconds := func(low, high int) time.Duration {
		return time.Duration(low+random.IntN(high-low)) * time.Millisecond
	}

	faults := []fault{
		{"kill", []victim{leader}, milliseconds(0, 3000)},
		{"kill", []victim{follower()}, milliseconds(1000, 3000)},
		{"kill", []victim{leader, firstFollower, secondFollower}, milliseconds(0, 500)},
		{"term", []victim{leader}, milliseconds(0, 1000)},
		// Around the election timeout of 1 s, so the leader may return during an election.
		{"pause", []victim{leader}, milliseconds(600, 2000)},
		// Longer than the election timeout, the clients' timeouts, and etcd's request timeout of 7 s.
		{"pause", []victim{leader}, milliseconds(7500, 9000)},
		{"pause", []victim{follower()}, milliseconds(2000, 4000)},
		// The leader takes writes that it cannot commit, and then steps down.
		{"pause", []victim{firstFollower, secondFollower}, milliseconds(2500, 4000)},
	}
	random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	return faults
}

// inject causes the fault, ends it, and waits until all members are ready.
func (c cluster) inject(f fault) error {
	output, err := c.control("leader")
	if err != nil {
		return err
	}
	leaderNumber, err := strconv.Atoi(output)
	if err != nil {
		return err
	}

	var victims []string
	for _, distance := range f.victims {
		victims = append(victims, strconv.Itoa((leaderNumber-1+int(distance))%memberCount+1))
	}
	log.Printf("%s %v for %v; the leader is %d", f.action, victims, f.duration, leaderNumber)
	if _, err := c.control(f.action, victims...); err != nil {
		return err
	}
	time.Sleep(f.duration)

	_, err = c.control("recover")
	return err
}
