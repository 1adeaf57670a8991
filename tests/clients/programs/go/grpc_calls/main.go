// Command grpc_calls registers two gRPC servers, and calls them through the resolver, for soak/outage.py.
//
// It takes the servers' endpoints of Oarlock and the callers'. For each call it prints a line: the connection, and "ok" or the error.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"oarlock.test/oarlock.git/client/go/grpcresolver"
	"oarlock.test/oarlock.git/client/go/oarlock"
)

const (
	service = "web"
	// After this time without a call, grpc-go closes a connection's resolver. Its default is 30 minutes.
	idleTimeout = 2 * time.Second
)

func main() {
	// With discovery, the servers would find the members past the proxies that cut them off.
	servers := must(oarlock.NewClient(oarlock.Config{Endpoints: strings.Split(os.Args[1], ","), DisableDiscovery: true}))
	serve(servers, "one")
	serve(servers, "two")

	callers := must(oarlock.NewClient(oarlock.Config{Endpoints: strings.Split(os.Args[2], ",")}))
	go call(callers, "busy", 100*time.Millisecond)
	call(callers, "idle", 2*idleTimeout)
}

func serve(client *oarlock.Client, instance string) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)
	must(client.Register(context.Background(), service, instance, "127.0.0.1", listener.Addr().(*net.TCPAddr).Port))
}

func call(client *oarlock.Client, name string, interval time.Duration) {
	conn := must(grpc.NewClient("oarlock:///"+service, grpc.WithResolvers(grpcresolver.NewBuilder(client)),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithIdleTimeout(idleTimeout)))
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest)); err != nil {
			fmt.Println("call", name, err)
		} else {
			fmt.Println("call", name, "ok")
		}
		cancel()
		time.Sleep(interval)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
