// Command go_service holds locks in 1,000 goroutines of one client, for ../workers.py. It prints a line of JSON for
// each hold that has ended.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// Two goroutines compete for each lock.
const (
	goroutines = 1000
	locks      = 500
)

type hold struct {
	PID       int    `json:"pid"`
	Tasks     int    `json:"tasks"`
	Lock      string `json:"lock"`
	Token     uint64 `json:"token"`
	GrantedAt int64  `json:"granted_at"`
	ValidAt   int64  `json:"valid_at"`
}

func main() {
	client, err := oarlock.NewClient(oarlock.Config{SessionTimeout: 5 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	for index := range goroutines {
		go func() {
			for {
				if err := holdOnce(client, fmt.Sprint("go/", index%locks)); err != nil {
					log.Fatal(err)
				}
			}
		}()
		time.Sleep(20 * time.Millisecond)
	}
	select {}
}

// holdOnce keeps the lock for up to 40 s. It returns only errors that no killed member explains.
func holdOnce(client *oarlock.Client, name string) error {
	lock, err := client.Lock(context.Background(), name)
	if err != nil {
		return err
	}
	record := hold{PID: os.Getpid(), Lock: name, Token: lock.Guard().Token, GrantedAt: now()}
	// The context is never cancelled here: the release must free all that belongs to it.
	work := lock.Context(context.Background())
	for range 1 + rand.IntN(80) {
		before := now()
		if lock.Check() != nil {
			break
		}
		record.ValidAt = before
		select {
		case <-work.Done():
		case <-time.After(500 * time.Millisecond):
		}
	}
	_, putErr := client.Put(context.Background(), "/"+name, []byte("done"), oarlock.WithGuard(lock))
	record.Tasks = runtime.NumGoroutine()
	return errors.Join(unexpected(putErr), unexpected(lock.Release()), json.NewEncoder(os.Stdout).Encode(record))
}

func unexpected(err error) error {
	for _, expected := range []error{oarlock.ErrFenced, oarlock.ErrNotHeld, oarlock.ErrNotProposed, oarlock.ErrUnknown} {
		if errors.Is(err, expected) {
			return nil
		}
	}
	return err
}

// now returns the nanoseconds on a clock that all processes share.
func now() int64 {
	var clock unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &clock); err != nil {
		log.Fatal(err)
	}
	return clock.Nano()
}
