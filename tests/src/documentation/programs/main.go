// Command main runs the Go block that begins in a given line of a page: main LINE
//
// It is compiled together with one generated file for each block.
package main

import (
	"context"
	"errors"
	"log"
	"net"
	"os"
	"os/signal"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// blocks holds the function of each block by its line.
var blocks = map[string]func(context.Context, *oarlock.Client) error{}

func main() {
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(line string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := startService(); err != nil {
		return err
	}
	client, err := oarlock.NewClient(oarlock.Config{})
	if err != nil {
		return err
	}
	err = blocks[line](ctx, client)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, client.Close())
}

// startService starts the gRPC server that represents the reader's service.
func startService() error {
	listener, err := net.Listen("tcp", "127.0.0.1:8080")
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { log.Fatal(server.Serve(listener)) }()
	return nil
}
