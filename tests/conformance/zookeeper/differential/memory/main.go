// Command memory measures how much memory a new member needs for each idle connection, or for each watch.
//
// For Oarlock, that is resident memory. For ZooKeeper, it is the live objects of the heap: a lower bound, because a
// JVM's resident memory follows its settings more than its data. Neither includes the kernel's memory for sockets.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"sync"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

const (
	idleConnections = 10_000
	// The watches are spread over these connections, and each has its own path of 32 bytes.
	watchConnections = 100
	watchesPerFrame  = 1000
	fewWatches       = 100_000
	manyWatches      = 1_000_000
	// Hash tables double their size, so the cost of an entry varies by up to this factor without growing faster.
	growthTolerance = 2
	// The interval of a client with a session timeout of 40 s.
	pingInterval = 13 * time.Second
)

// client is a connection that is kept alive by pings.
type client struct {
	mutex sync.Mutex
	conn  *wire.Conn
}

func (c *client) call(request wire.Request) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	reply, err := c.conn.Call(request)
	if err == nil && reply.Err != 0 {
		return fmt.Errorf("%v: error %d", request.Op, reply.Err)
	}
	return err
}

// member is the measured server.
type member struct {
	address string
	pid     int
	kind    string
}

func (m member) usedBytes() (int, error) {
	if m.kind == "oarlock" {
		return wire.ResidentBytes(m.pid)
	}
	// The histogram is made after a full garbage collection.
	histogram, err := exec.Command("jcmd", strconv.Itoa(m.pid), "GC.class_histogram").Output()
	if err != nil {
		return 0, fmt.Errorf("jcmd: %w", err)
	}
	total := regexp.MustCompile(`(?m)^Total +\d+ +(\d+)$`).FindSubmatch(histogram)
	if total == nil {
		return 0, fmt.Errorf("jcmd has printed no total: %.200q", histogram)
	}
	return strconv.Atoi(string(total[1]))
}

// connect opens sessions. One that is lost later is noticed by the count in usedWith.
func (m member) connect(count int) ([]*client, error) {
	const concurrency = 50
	clients := make([]*client, count)
	errs := make([]error, concurrency)
	var workers sync.WaitGroup
	for worker := range concurrency {
		workers.Go(func() {
			for index := worker; index < count; index += concurrency {
				conn, err := wire.Connect(m.address, wire.Session{TimeoutMs: 40_000})
				if err != nil {
					errs[worker] = fmt.Errorf("connection %d: %w", index, err)
					return
				}
				clients[index] = &client{conn: conn}
				go func() {
					for clients[index].call(wire.Request{Op: wire.OpPing}) == nil {
						time.Sleep(pingInterval)
					}
				}()
			}
		})
	}
	workers.Wait()
	for _, err := range errs {
		if err != nil {
			return nil, err
		}
	}
	return clients, nil
}

// usedWith waits, and returns the used memory if the metric of mntr has at least the expected value.
func (m member) usedWith(metric string, expected int, wait time.Duration) (int, error) {
	time.Sleep(wait)
	size, err := m.usedBytes()
	if err != nil {
		return 0, err
	}
	actual, err := wire.Metric(m.address, metric)
	if err == nil && actual < expected {
		err = fmt.Errorf("%s is %d instead of %d", metric, actual, expected)
	}
	return size, err
}

func (m member) measureConnections() error {
	if _, err := m.connect(1); err != nil {
		return err
	}
	before, err := m.usedWith("zk_num_alive_connections", 1, 2*time.Second)
	if err != nil {
		return err
	}
	if _, err := m.connect(idleConnections); err != nil {
		return err
	}
	after, err := m.usedWith("zk_num_alive_connections", idleConnections+1, 2*pingInterval)
	if err != nil {
		return err
	}
	printGrowth(idleConnections, "idle connections", before, after)
	return nil
}

func (m member) measureWatches() error {
	clients, err := m.connect(watchConnections)
	if err != nil {
		return err
	}
	before, err := m.usedWith("zk_num_alive_connections", watchConnections, 2*time.Second)
	if err != nil {
		return err
	}
	var bytesEach []int
	watches := 0
	for _, goal := range []int{fewWatches, manyWatches} {
		for watches < goal {
			request := wire.Request{Op: wire.OpSetWatches}
			for range watchesPerFrame {
				request.Watches[1] = append(request.Watches[1], fmt.Sprintf("/services/orders/node-%010d", watches))
				watches++
			}
			if err := clients[watches/watchesPerFrame%len(clients)].call(request); err != nil {
				return fmt.Errorf("at %d watches: %w", watches, err)
			}
		}
		after, err := m.usedWith("zk_watch_count", watches, 5*time.Second)
		if err != nil {
			return err
		}
		bytesEach = append(bytesEach, printGrowth(watches, "watches", before, after))
	}
	if bytesEach[1] > growthTolerance*bytesEach[0] {
		return errors.New("memory grows faster than the number of watches")
	}
	return nil
}

// printGrowth prints a result, and returns the bytes for each item.
func printGrowth(count int, items string, before, after int) int {
	each := (after - before) / count
	fmt.Printf("# %d %s: from %d MiB to %d MiB, %d bytes each\n", count, items, before>>20, after>>20, each)
	return each
}

func main() {
	var m member
	flag.StringVar(&m.address, "member", "", "address of the member")
	flag.IntVar(&m.pid, "pid", 0, "its process id")
	flag.StringVar(&m.kind, "kind", "oarlock", "oarlock or zookeeper")
	flag.Parse()
	measure := map[string]func() error{"connections": m.measureConnections, "watches": m.measureWatches}[flag.Arg(0)]
	if measure == nil || m.address == "" || m.pid == 0 {
		fmt.Fprintln(os.Stderr, "usage: memory [-kind KIND] -member HOST:PORT -pid PID connections|watches")
		os.Exit(2)
	}
	if err := measure(); err != nil {
		fmt.Printf("FAIL %s/memory/%s: %v\n", m.kind, flag.Arg(0), err)
		os.Exit(1)
	}
	fmt.Printf("ok %s/memory/%s\n", m.kind, flag.Arg(0))
}
