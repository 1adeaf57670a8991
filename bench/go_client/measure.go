package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Keys and values are those of `oarlock bench`.
const (
	keys       = 10_000
	valueBytes = 256
)

// A workload is an operation that some goroutines repeat as fast as they can.
type workload struct {
	name       string
	clients    int
	goroutines int
	operation  func(ctx context.Context, w *worker) error
}

var workloads = []workload{
	{"puts, 1 goroutine", 1, 1, put},
	{"puts, 64 goroutines", 1, 64, put},
	{"puts, 256 goroutines", 1, 256, put},
	{"hand-overs, 2 clients", 2, 2, takeLock},
	{"hand-overs, 8 clients", 8, 8, takeLock},
	{"hand-overs, 64 clients", 64, 64, takeLock},
}

// A round is the state that the goroutines of one measurement share.
type round struct {
	operations atomic.Int64
	lastHolder atomic.Pointer[worker]
	isOver     atomic.Bool
}

// A worker is one goroutine.
type worker struct {
	*round
	client client
	random *rand.ChaCha8
}

func put(ctx context.Context, w *worker) error {
	value := make([]byte, valueBytes)
	w.random.Read(value)
	if err := w.client.put(ctx, fmt.Sprintf("/bench/%012d", rand.IntN(keys)), value); err != nil {
		return err
	}
	w.operations.Add(1)
	return nil
}

// takeLock takes the lock and releases it at once. A grant to the previous holder is no hand-over, and does not count.
func takeLock(ctx context.Context, w *worker) error {
	release, err := w.client.lock(ctx, "/bench/lock")
	if err != nil {
		return err
	}
	if w.lastHolder.Swap(w) != w {
		w.operations.Add(1)
	}
	return release()
}

// A result has the figures of one round. Processor times are per operation.
type result struct {
	perSecond    float64
	clientMicros float64
	serverMicros float64
}

// measure runs a workload with new clients. The warm-up begins when every goroutine has done one operation.
func measure(c *cluster, load workload, length time.Duration) (result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*length+time.Minute)
	defer cancel()
	clients := make([]client, load.clients)
	for index := range clients {
		var err error
		if clients[index], err = c.connect(c.endpoints); err != nil {
			return result{}, err
		}
	}

	var shared round
	var started, ended sync.WaitGroup
	failures := make([]error, load.goroutines)
	started.Add(load.goroutines)
	for index := range load.goroutines {
		w := &worker{&shared, clients[index%len(clients)], rand.NewChaCha8([32]byte{byte(index)})}
		ended.Go(func() {
			err := load.operation(ctx, w)
			started.Done()
			for err == nil && !shared.isOver.Load() {
				err = load.operation(ctx, w)
			}
			failures[index] = err
		})
	}
	started.Wait()
	time.Sleep(length / 4)
	measured, err := observe(&shared, c.pids, length)
	shared.isOver.Store(true)
	ended.Wait()

	for _, each := range clients {
		failures = append(failures, each.close())
	}
	return measured, cmp.Or(cmp.Or(failures...), err)
}

// observe sleeps, and returns what has happened meanwhile.
func observe(shared *round, servers []int, length time.Duration) (result, error) {
	self := []int{os.Getpid()}
	began := time.Now()
	operationsBefore := shared.operations.Load()
	clientBefore := cpuMicros(self)
	serversBefore := cpuMicros(servers)
	time.Sleep(length)
	operations := float64(shared.operations.Load() - operationsBefore)
	if operations == 0 {
		return result{}, errors.New("no operation ended in the measured time")
	}
	return result{
		perSecond:    operations / time.Since(began).Seconds(),
		clientMicros: (cpuMicros(self) - clientBefore) / operations,
		serverMicros: (cpuMicros(servers) - serversBefore) / operations,
	}, nil
}

// cpuMicros returns the processor time that the processes have used. /proc has it only in steps of 10 ms.
func cpuMicros(pids []int) float64 {
	var sum float64
	for _, pid := range pids {
		var used unix.Timespec
		clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it
		if err := unix.ClockGettime(clock, &used); err != nil {
			log.Fatalf("process %d has ended: %v", pid, err)
		}
		sum += float64(used.Nano()) / 1e3
	}
	return sum
}
