// Command go_client compares Oarlock's Go client on Oarlock with clientv3 on etcd: puts per second, and hand-overs per
// second of one contended lock. bench/go-client starts both clusters, and runs this program.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A cluster is one side of the comparison.
type cluster struct {
	name      string
	endpoints []string
	pids      []int
	connect   func(endpoints []string) (client, error)
}

// A row of the table has the results of one workload, by cluster and round.
type row struct {
	workload
	results map[string][]result
}

func main() {
	log.SetFlags(log.Ltime)
	oarlock := clusterFlags("oarlock", connectOarlock)
	etcd := clusterFlags("etcd", connectEtcd)
	rounds := flag.Int("rounds", 5, "how often each workload is measured")
	length := flag.Duration("time", 2*time.Second, "measured time of a round; a quarter of it is added for the warm-up")
	profile := flag.String("cpuprofile", "", "`file` for a profile of the clients, with the tags cluster and workload")
	flag.Parse()
	if flag.NArg() > 0 || *rounds < 1 || *length <= 0 || oarlock.endpoints == nil || etcd.endpoints == nil {
		flag.Usage()
		os.Exit(2)
	}
	if *profile != "" {
		file, err := os.Create(*profile)
		if err == nil {
			err = pprof.StartCPUProfile(file)
		}
		if err != nil {
			log.Fatal(err)
		}
		defer pprof.StopCPUProfile()
	}
	printTable(measureAll([]*cluster{oarlock, etcd}, *rounds, *length))
	fmt.Printf("\nMedians of %d rounds of %v, with the least and the greatest.\n", *rounds, *length)
	fmt.Println("CPU is processor time per operation, in µs, of the clients and of all three members.")
}

// clusterFlags returns a cluster whose addresses and processes are set by flag.Parse.
func clusterFlags(name string, connect func([]string) (client, error)) *cluster {
	c := &cluster{name: name, connect: connect}
	flag.Func(name, "client `URLs` of the members, joined by commas", func(list string) error {
		c.endpoints = strings.Split(list, ",")
		return nil
	})
	flag.Func(name+"-pids", "process `ids` of the members, joined by commas", func(list string) error {
		for word := range strings.SplitSeq(list, ",") {
			pid, err := strconv.Atoi(word)
			if err != nil {
				return err
			}
			c.pids = append(c.pids, pid)
		}
		return nil
	})
	return c
}

// measureAll measures the clusters in turn, so that other load on the machine affects both alike.
func measureAll(clusters []*cluster, rounds int, length time.Duration) []row {
	var rows []row
	for _, w := range workloads {
		rows = append(rows, row{w, map[string][]result{}})
	}
	for round := range rounds {
		for _, r := range rows {
			for _, c := range clusters {
				pprof.Do(context.Background(), pprof.Labels("cluster", c.name, "workload", r.name), func(context.Context) {
					measured, err := measure(c, r.workload, length)
					if err != nil {
						log.Fatalf("%s on %s: %v", r.name, c.name, err)
					}
					r.results[c.name] = append(r.results[c.name], measured)
				})
			}
		}
		// Members go on working for a while after a round, so neither cluster is always second.
		slices.Reverse(clusters)
		log.Printf("round %d of %d is done", round+1, rounds)
	}
	return rows
}

func printTable(rows []row) {
	fmt.Println("| per second | Oarlock | etcd | ratio | client CPU, Oarlock | etcd | server CPU, Oarlock | etcd |")
	fmt.Println("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")
	perSecond := func(r result) float64 { return r.perSecond }
	clientCPU := func(r result) float64 { return r.clientMicros }
	serverCPU := func(r result) float64 { return r.serverMicros }
	for _, r := range rows {
		oarlock := r.results["oarlock"]
		etcd := r.results["etcd"]
		fmt.Printf("| %s | %s | %s | %.2f | %.0f | %.0f | %.0f | %.0f |\n", r.name,
			spread(oarlock, perSecond), spread(etcd, perSecond), median(oarlock, perSecond)/median(etcd, perSecond),
			median(oarlock, clientCPU), median(etcd, clientCPU), median(oarlock, serverCPU), median(etcd, serverCPU))
	}
}

func sorted(results []result, figure func(result) float64) []float64 {
	var values []float64
	for _, r := range results {
		values = append(values, figure(r))
	}
	slices.Sort(values)
	return values
}

func median(results []result, figure func(result) float64) float64 {
	values := sorted(results, figure)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func spread(results []result, figure func(result) float64) string {
	values := sorted(results, figure)
	return fmt.Sprintf("%.0f (%.0f..%.0f)", median(results, figure), values[0], values[len(values)-1])
}
