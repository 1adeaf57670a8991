// Command cases checks requests with known answers, bad frames and faults on a new ensemble of three members.
//
// It controls the ensemble through compare.py: it prints "control COMMAND", and reads "ok RESULT" from standard input.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// testCase is one check. Its name begins with its group.
type testCase struct {
	name string
	run  func(*T)
	// True for promises that ZooKeeper does not make.
	onlyOarlock bool
}

// ensemble is the server under test. Members count from 0.
type ensemble struct {
	isOarlock  bool
	members    []string
	pids       []int
	superLogin string
	mutex      sync.Mutex
	input      *bufio.Reader
}

// exchange sends a command to compare.py, and returns its answer.
func (e *ensemble) exchange(command string) (string, error) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	fmt.Println("control", command)
	line, err := e.input.ReadString('\n')
	return strings.TrimSpace(line), err
}

// run runs a case in a znode of its own, prints the result, and reports whether it passed.
func (e *ensemble) run(c testCase) (passed bool) {
	t := &T{ensemble: e, root: "/" + strings.ReplaceAll(c.name, "/", "-")}
	defer func() {
		t.closeConnections()
		switch cause := recover().(type) {
		case nil:
			fmt.Printf("ok %s\n", c.name)
			passed = true
		case failure:
			fmt.Printf("FAIL %s: %s\n", c.name, cause)
		default:
			panic(cause)
		}
	}()
	c.run(t)
	return
}

func main() {
	kind := flag.String("kind", "oarlock", "oarlock or zookeeper")
	members := flag.String("members", "", "addresses of three members, joined by commas")
	pids := flag.String("pids", "", "their process ids")
	superLogin := flag.String("super", "", "user:password of the super user")
	only := flag.String("only", "", "run only the cases whose names contain this text")
	flag.Parse()
	e := &ensemble{isOarlock: *kind == "oarlock", members: strings.Split(*members, ","), superLogin: *superLogin}
	e.input = bufio.NewReader(os.Stdin)
	for text := range strings.SplitSeq(*pids, ",") {
		if pid, err := strconv.Atoi(text); err == nil {
			e.pids = append(e.pids, pid)
		}
	}
	if len(e.members) != 3 || len(e.pids) != 3 {
		flag.Usage()
		os.Exit(2)
	}
	selected := func(groups ...[]testCase) []testCase {
		return slices.DeleteFunc(slices.Concat(groups...), func(c testCase) bool {
			return !strings.Contains(c.name, *only) || (c.onlyOarlock && !e.isOarlock)
		})
	}
	// These cases count znodes and watches, so they run alone, and before any other session exists.
	var results []bool
	for _, c := range selected(newTreeCases, wordCases) {
		results = append(results, e.run(c))
	}
	// Many cases wait for timeouts, so those of a group run at the same time. The sessions have a group of their own,
	// because the other cases can keep a member busy for longer than the shortest timeout.
	for _, concurrent := range [][]testCase{selected(sessionCases), selected(operationCases, orderCases, frameCases)} {
		finished := make(chan bool)
		for _, c := range concurrent {
			go func() { finished <- e.run(c) }()
		}
		for range concurrent {
			results = append(results, <-finished)
		}
	}
	// These cases measure a member's memory, or kill members.
	for _, c := range selected(slowClientCases, faultCases) {
		results = append(results, e.run(c))
	}
	if len(results) == 0 || slices.Contains(results, false) {
		os.Exit(1)
	}
}
