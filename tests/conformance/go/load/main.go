// Load sends puts or linearizable gets with clientv3, for bench/clients:
//
//	load ENDPOINTS put|get CLIENTS CONNECTIONS WARM_UP_SECONDS SECONDS
//
// Keys and values are those of `oarlock bench`. The program prints an empty line when the measured time begins, and a
// report in JSON when it ends. bench/etcd_client does the same with the crate etcd-client.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"oarlock.test/conformance/go/dial"
)

const (
	keys       = 10_000
	valueBytes = 256
)

type operation func(kv clientv3.KV, key string, random *rand.Rand) error

var operations = map[string]operation{"put": put, "get": get}

func main() {
	if len(os.Args) != 7 || operations[os.Args[2]] == nil {
		log.Fatal("usage: load ENDPOINTS put|get CLIENTS CONNECTIONS WARM_UP_SECONDS SECONDS")
	}
	endpoints, send := strings.Split(os.Args[1], ","), operations[os.Args[2]]
	clients, seconds := int(number(os.Args[3])), number(os.Args[6])
	connections := make([]clientv3.KV, int(number(os.Args[4])))
	for index := range connections {
		client, err := clientv3.New(dial.Config([]string{endpoints[index%len(endpoints)]}))
		if err != nil {
			log.Fatal(err)
		}
		connections[index] = client
	}
	begin := time.Now().Add(time.Duration(number(os.Args[5]) * float64(time.Second)))
	end := begin.Add(time.Duration(seconds * float64(time.Second)))
	results := make(chan []int64)
	for index := range clients {
		go func() { results <- runClient(connections[index%len(connections)], send, begin, end) }()
	}
	time.Sleep(time.Until(begin))
	fmt.Println()
	var latencies []int64
	for range clients {
		latencies = append(latencies, <-results...)
	}
	count := len(latencies)
	if count == 0 {
		log.Fatal("no request was answered in the measured time")
	}
	slices.Sort(latencies)
	fmt.Printf(`{"operations":%d,"per_second":%f,"latency_us":{"p50":%d,"p99":%d}}`+"\n",
		count, float64(count)/seconds, latencies[count/2], latencies[count*99/100])
}

// runClient sends one request after the other. It returns the latencies in microseconds of those that ended between
// begin and end.
func runClient(kv clientv3.KV, send operation, begin, end time.Time) (latencies []int64) {
	random := rand.New(rand.NewSource(rand.Int63()))
	for sent := time.Now(); sent.Before(end); {
		if err := send(kv, fmt.Sprintf("/bench/%012d", random.Intn(keys)), random); err != nil {
			log.Fatal(err)
		}
		answered := time.Now()
		if answered.After(begin) && answered.Before(end) {
			latencies = append(latencies, answered.Sub(sent).Microseconds())
		}
		sent = answered
	}
	return latencies
}

func put(kv clientv3.KV, key string, random *rand.Rand) error {
	value := make([]byte, valueBytes)
	random.Read(value)
	_, err := kv.Put(context.Background(), key, string(value))
	return err
}

func get(kv clientv3.KV, key string, _ *rand.Rand) error {
	response, err := kv.Get(context.Background(), key)
	if err == nil && len(response.Kvs) == 0 {
		return errors.New("a key is missing: run `oarlock bench fill --api etcd` first")
	}
	return err
}

func number(text string) float64 {
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		log.Fatal(err)
	}
	return value
}
