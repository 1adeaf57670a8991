// Command bounds tests that no careless client kills a member or costs another client its lock. See README.md.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	checkout     = flag.String("checkout", ".", "root of the repository")
	server       = flag.String("server", "", "path of oarlockd, or three paths with commas, or the word etcd or zookeeper")
	seed         = flag.Uint64("seed", uint64(time.Now().Unix()), "chooses memory, threads, samples and combinations")
	memoryMiB    = flag.Int("memory", 0, "MiB of each member (default: 256, 512 or 1024, by the seed)")
	fixedRuntime = flag.String("runtime", "", "compact or spread (default: each for half of the cells)")
	only         = flag.String("only", "", "run only the cells whose names match this regular expression, or one combination: A + B + C")
	sample       = flag.String("sample", "", "ci: a fixed part; etcd or zookeeper: 20 or 10 cells of that protocol, by the seed")
	combinations = flag.Int("combinations", 0, "number of further cells, in each of which three cells run at once")
	timeLimit    = flag.Duration("time", 0, "start no cell or bulk load after this time (default: no limit for cells, 10m for bulk-loads)")
	cellTime     = flag.Duration("cell-time", time.Second, "time after which a careless client gives up, once it has an answer")
	divisor      = flag.Int("divide", 1, "divide the numbers of requests and keys by this, to try a generator")
	untimed      = flag.Bool("untimed", false, "judge no times, and use long timeouts: for busy machines and unoptimized servers")
	scenario     = flag.String("scenario", "", "run one of these instead of cells: "+scenarioNames)
	listOnly     = flag.Bool("list", false, "print the cells, and the kinds that are left out")
)

func main() {
	flag.Parse()
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(3 << 30)
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run() error {
	if members := os.Getenv(bystandersVariable); members != "" {
		return serveBystanders(members)
	}
	if flag.NArg() > 0 || *divisor < 1 || *server == "" && !*listOnly {
		return errors.New("usage: tests/bounds/run.sh --server OARLOCKD; --help lists the other flags")
	}
	if *memoryMiB == 0 {
		*memoryMiB = 256 << (*seed % 3)
	}
	kinds, err := requestKinds()
	if err != nil {
		return err
	}
	cells, err := chooseCells(kinds)
	if err != nil {
		return err
	}
	if *listOnly {
		printCells(kinds, cells)
		return nil
	}

	folder, err := os.MkdirTemp("", "oarlock-bounds-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	defer killAllMembers()

	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	done := make(chan error, 1)
	go func() {
		if *scenario != "" {
			done <- runScenario(folder)
		} else {
			done <- runCells(folder, cells)
		}
	}()
	select {
	case err := <-done:
		return err
	case <-interrupted:
		return errors.New("interrupted")
	}
}

// runCells runs the cells in their order. They share a cluster and its data until one of them fails or spoils it.
func runCells(folder string, cells []matrixCell) error {
	fmt.Printf("%d cells, members of %s; --seed %d repeats that\n", len(cells), describeLimit(), *seed)
	began := time.Now()
	var bed *testBed
	var failed []string
	passed := 0
	repeated := 0

	for index, cell := range cells {
		if *timeLimit > 0 && time.Since(began) > *timeLimit {
			fmt.Printf("the time is over; %d cells did not run\n", len(cells)-index)
			break
		}
		if bed == nil {
			var err error
			if bed, err = newTestBed(folder, cell.runtime()); err != nil {
				return err
			}
		}

		report := bed.judge(cell.name(), cell.run)
		for report.needsMoreWaits() && !cell.spoils() {
			fmt.Println(report.line("again"))
			report = bed.judgeAgain(report, cell.run)
		}
		fmt.Println(report)
		if report.harmed {
			printLastWarnings(bed.target())
		}
		if len(report.faults) == 0 {
			passed++
			repeated += min(report.runs-1, 1)
		} else {
			failed = append(failed, cell.name())
		}

		isLast := index+1 == len(cells) || cells[index+1].runtime() != cell.runtime()
		// A cell that uses up its data has a cluster of its own, so that its work does not depend on the cells before it.
		if isLast || report.harmed || cell.spoils() || cells[index+1].spoils() || bed.target().diskBytes() > 1<<30 {
			bed.close()
			bed = nil
		}
	}

	fmt.Printf("%d cells passed, %d of them in several runs, and %d failed in %.0f s\n", passed, repeated, len(failed), time.Since(began).Seconds())
	if len(failed) > 0 {
		return fmt.Errorf("these cells failed:\n  %s", strings.Join(failed, "\n  "))
	}
	return nil
}

func printLastWarnings(member *limitedMember) {
	// A missing log leaves nothing to print.
	text, _ := os.ReadFile(member.folder + ".log")
	lines := slices.Collect(strings.Lines(string(text)))
	for _, line := range lines[max(len(lines)-10, 0):] {
		fmt.Print("  ", line)
	}
}

func isOarlock() bool { return *server != "etcd" && *server != "zookeeper" }

// scaled applies --divide to a number.
func scaled(count int) int { return max(1, count / *divisor) }

// sessionTimeout is that of the bystanders. ZooKeeper's protocol raises it to 4 s.
func sessionTimeout() time.Duration {
	isComparison := !isOarlock() || *sample == "etcd" || *sample == "zookeeper"
	if *untimed || isComparison {
		return answerTimeout()
	}
	return 3 * time.Second
}

// answerTimeout is the time within which a bystander's operation or a check must succeed.
func answerTimeout() time.Duration {
	if *untimed {
		return 40 * time.Second
	}
	return 10 * time.Second
}
