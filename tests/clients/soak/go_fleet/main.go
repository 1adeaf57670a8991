// Command go_fleet runs many clients with one lock each, for ../../old_tokens.py. Its arguments are the library (go or
// clientv3) and the endpoints.
//
// The line "USER PASSWORD LOCK" on standard input adds a client, and any other line only asks. The answer to each is the
// number of locks that were held without a break.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// sessionSeconds is the default session timeout of Oarlock's libraries.
const sessionSeconds = 10

// lockFunc connects a new client, and acquires a lock. The channel is closed when the lock is lost.
type lockFunc func(endpoints []string, user, password, name string) <-chan struct{}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func lockWithOarlock(endpoints []string, user, password, name string) <-chan struct{} {
	client := must(oarlock.NewClient(oarlock.Config{Endpoints: endpoints, User: user, Password: password}))
	return must(client.Lock(context.Background(), name)).Lost()
}

func lockWithClientv3(endpoints []string, user, password, name string) <-chan struct{} {
	config := clientv3.Config{Endpoints: endpoints, Username: user, Password: password, DialTimeout: 30 * time.Second}
	session := must(concurrency.NewSession(must(clientv3.New(config)), concurrency.WithTTL(sessionSeconds)))
	if err := concurrency.NewMutex(session, name).Lock(context.Background()); err != nil {
		log.Fatal(err)
	}
	return session.Done()
}

func main() {
	lock := map[string]lockFunc{"go": lockWithOarlock, "clientv3": lockWithClientv3}[os.Args[1]]
	var held atomic.Int64
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if fields := strings.Fields(lines.Text()); len(fields) == 3 {
			lost := lock(os.Args[2:], fields[0], fields[1], fields[2])
			held.Add(1)
			go func() {
				<-lost
				held.Add(-1)
			}()
		}
		fmt.Println(held.Load())
	}
}
