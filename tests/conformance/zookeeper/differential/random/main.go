// Command random sends the same random pipelines to two ensembles, and compares their replies and events.
//
// Each round has its own seed, and begins by deleting all znodes. A round with a difference is shrunk and printed.
package main

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	stepsPerRound = 500
	shrinkTime    = 20 * time.Second
	// Number of differing rounds after which a run ends.
	maxDifferences   = 20
	progressRequests = 50_000
)

// superLogin is "user:password" of the super user on both ensembles.
var superLogin string

// comparison has the addresses of both ensembles, and the counts of what was equal.
type comparison struct {
	reference, candidate []string
	equal                map[string]int
}

// difference is the first line in which two transcripts differ.
type difference struct {
	reference, candidate line
}

func (d difference) kind() string { return d.reference.kind + " / " + d.candidate.kind }

// run executes the steps on both ensembles. It returns the reference's transcript, and nil if both agree.
func (c comparison) run(steps []step) ([]line, *difference) {
	done := make(chan []line)
	go func() { done <- execute(c.reference, steps).transcript() }()
	actual := execute(c.candidate, steps).transcript()
	expected := <-done
	at := func(lines []line, index int) line {
		if index < len(lines) {
			return lines[index]
		}
		return line{kind: "end", text: "nothing more"}
	}
	for index := range max(len(expected), len(actual)) {
		if at(expected, index) != at(actual, index) || at(expected, index).kind == "failure" {
			return expected, &difference{at(expected, index), at(actual, index)}
		}
	}
	return expected, nil
}

// shrink removes steps, and then operations of multis, while the same kind of difference remains.
func (c comparison) shrink(steps []step, found difference) ([]step, difference) {
	deadline := time.Now().Add(shrinkTime)
	try := func(fewer []step) bool {
		if len(fewer) == 0 || time.Now().After(deadline) {
			return false
		}
		_, again := c.run(fewer)
		if again == nil || again.kind() != found.kind() {
			return false
		}
		steps = fewer
		found = *again
		return true
	}
	if last := max(found.reference.step, found.candidate.step); last+1 < len(steps) {
		try(steps[:last+1])
	}
	try(steps[len(steps)-1:])
	for size := len(steps) / 2; size > 0; size /= 2 {
		for start := 0; start < len(steps); {
			if !try(slices.Concat(steps[:start], steps[min(start+size, len(steps)):])) {
				start += size
			}
		}
	}
	for index := range steps {
		for op := len(steps[index].request.Ops) - 1; op >= 0; op-- {
			fewer := slices.Clone(steps)
			fewer[index].request.Ops = slices.Delete(slices.Clone(steps[index].request.Ops), op, op+1)
			try(fewer)
		}
	}
	return steps, found
}

func (c comparison) report(seed uint64, steps []step, found difference) {
	steps, found = c.shrink(steps, found)
	fmt.Printf("# Seed %d differs. Steps from an empty tree; #N is the zxid of step N:\n", seed)
	for index, step := range steps {
		if index >= len(steps)-30 {
			fmt.Printf("#   %d: %v\n", index, step)
		}
	}
	fmt.Printf("#   reference: %s\n#   candidate: %s\n", found.reference.text, found.candidate.text)
}

// printCounts prints how often each operation had each error, and returns the number of events.
func (c comparison) printCounts() (events int) {
	byOperation := map[string][]string{}
	for _, kind := range slices.Sorted(maps.Keys(c.equal)) {
		operation, outcome, _ := strings.Cut(kind, " ")
		byOperation[operation] = append(byOperation[operation], fmt.Sprintf("%s: %d", outcome, c.equal[kind]))
		if operation == "event" {
			events += c.equal[kind]
		}
	}
	for _, operation := range slices.Sorted(maps.Keys(byOperation)) {
		fmt.Printf("# %-21s %s\n", operation, strings.Join(byOperation[operation], ", "))
	}
	return events
}

// countRequests returns the number of steps that are not reconnects.
func countRequests(steps []step) (count int) {
	for _, step := range steps {
		if step.request.Op != opReconnect && step.request.Op != opReplaceConnection {
			count++
		}
	}
	return count
}

// runRounds compares rounds until they have this many requests together, or too many of them differ.
func (c comparison) runRounds(firstSeed uint64, requests int) error {
	fmt.Printf("# %d requests from seed %d on\n", requests, firstSeed)
	reported := map[string]bool{}
	sent := 0
	differing := 0
	seed := firstSeed
	for ; sent < requests && differing < maxDifferences; seed++ {
		steps := generate(seed, stepsPerRound)
		lines, found := c.run(steps)
		if found == nil {
			for _, line := range lines {
				c.equal[line.kind]++
			}
		} else {
			differing++
			if !reported[found.kind()] {
				reported[found.kind()] = true
				c.report(seed, steps, *found)
			}
		}
		before := sent
		sent += countRequests(steps)
		if sent/progressRequests > before/progressRequests {
			fmt.Printf("# %d requests so far, %d rounds differ\n", sent, differing)
		}
	}
	events := c.printCounts()
	if differing > 0 {
		return fmt.Errorf("%d rounds differ within %d requests", differing, sent)
	}
	fmt.Printf("# %d requests and %d events are equal, with the seeds %d to %d\n", sent, events, firstSeed, seed-1)
	return nil
}

func main() {
	reference := flag.String("reference", "", "addresses of the reference ensemble, joined by commas")
	candidate := flag.String("candidate", "", "addresses of the ensemble under test; it loses all its znodes, as does the reference")
	recording := flag.String("recording", "", "file of digests; written from -reference alone, or checked on -candidate alone")
	flag.StringVar(&superLogin, "super", "", "user:password of the super user")
	firstSeed := flag.Uint64("seed", 1, "seed of the first round")
	requests := flag.Int("requests", 1_000_000, "number of requests")
	name := flag.String("name", "random", "name of the check")
	flag.Parse()
	c := comparison{strings.Split(*reference, ","), strings.Split(*candidate, ","), map[string]int{}}
	var err error
	switch {
	case superLogin == "":
		err = errors.New("-super is missing")
	case *reference != "" && *candidate != "" && *recording == "":
		err = c.runRounds(*firstSeed, *requests)
	case *reference != "" && *candidate == "" && *recording != "":
		err = record(*recording, c.reference, *firstSeed, *requests)
	case *reference == "" && *candidate != "" && *recording != "":
		err = replay(*recording, c.candidate)
	default:
		err = errors.New("give two of -reference, -candidate and -recording")
	}
	if err != nil {
		fmt.Printf("FAIL %s: %v\n", *name, err)
		os.Exit(1)
	}
	fmt.Println("ok", *name)
}
