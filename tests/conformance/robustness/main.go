// Robustness runs the traffic of etcd's robustness tests on a cluster of cluster.sh while members are killed and
// paused, and lets etcd's validator judge what the clients saw. It deletes the cluster's data before each run.
//
//	robustness -control cluster.sh -cluster DIR -reports DIR [seed...]
//
// A seed decides the order, the victims and the lengths of the faults, but not the requests. The default is the time.
package main

import (
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// A workload is one of etcd's mixes of requests.
type workload struct {
	name    string
	traffic traffic.Traffic
}

var workloads = []workload{
	{"etcd", traffic.EtcdPutDeleteLease},
	{"kubernetes", traffic.Kubernetes},
}

// A checklist prints results in the format that run.sh reads.
type checklist struct {
	out    io.Writer
	run    string // the name of the current run, with which each line begins
	total  int
	failed int
}

// check prints the result of one check, and reports whether it has passed.
func (c *checklist) check(name string, err error) bool {
	c.total++
	if err != nil {
		c.failed++
		fmt.Fprintf(c.out, "FAIL %s %s: %v\n", c.run, name, err)
		return false
	}
	fmt.Fprintf(c.out, "ok %s %s\n", c.run, name)
	return true
}

func (c *checklist) note(text string) {
	fmt.Fprintf(c.out, "# %s %s\n", c.run, text)
}

func main() {
	var members cluster
	flag.StringVar(&members.script, "control", "", "path of cluster.sh")
	flag.StringVar(&members.dir, "cluster", "", "directory of the cluster")
	reportsDir := flag.String("reports", "", "directory for the histories and logs of failed runs")
	flag.Parse()
	if members.script == "" || members.dir == "" || *reportsDir == "" {
		log.Fatal("-control, -cluster and -reports are required")
	}

	// The validator prints differences to standard output, also those that are planted.
	checks := &checklist{out: os.Stdout}
	os.Stdout = os.Stderr

	for _, seed := range parseSeeds(flag.Args()) {
		for _, load := range workloads {
			checks.run = fmt.Sprintf("%s-traffic-%d", load.name, seed)
			run(checks, members, load, seed, filepath.Join(*reportsDir, checks.run))
		}
	}

	fmt.Fprintf(checks.out, "1..%d\n", checks.total)
	if checks.failed > 0 {
		os.Exit(1)
	}
}

func parseSeeds(arguments []string) []uint64 {
	if len(arguments) == 0 {
		return []uint64{uint64(time.Now().Unix())}
	}
	var seeds []uint64
	for _, argument := range arguments {
		seed, err := strconv.ParseUint(argument, 10, 64)
		if err != nil {
			log.Fatalf("a seed must be a whole number, not %q", argument)
		}
		seeds = append(seeds, seed)
	}
	return seeds
}

// run records and judges one history, and keeps it in reportDir if a check fails.
func run(checks *checklist, members cluster, load workload, seed uint64, reportDir string) {
	log.Print(checks.run)
	failedBefore := checks.failed

	recorded, err := record(members, load.traffic, seed)
	if checks.check("serves after each fault", err) {
		judge(checks, recorded)
	}
	if checks.failed == failedBefore {
		return
	}

	if err := recorded.save(reportDir); err != nil {
		log.Printf("cannot save the history: %v", err)
	}
	if err := members.copyLogs(reportDir); err != nil {
		log.Printf("cannot save the members' logs: %v", err)
	}
	checks.note("is kept in " + reportDir)
}
