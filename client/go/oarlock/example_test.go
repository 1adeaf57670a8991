package oarlock_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

func connect() *oarlock.Client {
	client, err := oarlock.NewClient(oarlock.Config{})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// An elected leader writes with its guard, so the write cannot succeed once it has a successor.
func Example() {
	client, err := oarlock.NewClient(oarlock.Config{}) // reads OARLOCK_ENDPOINTS
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lead, err := client.Campaign(context.Background(), "billing", "10.0.0.7:80")
	if err != nil {
		log.Fatal(err)
	}
	defer lead.Release()

	ctx := lead.Context(context.Background()) // ends when the lead may be lost
	if _, err := client.Put(ctx, "/billing/state", []byte("active"), oarlock.WithGuard(lead)); err != nil {
		log.Fatal(err)
	}
}

func ExampleClient_Lock() {
	client := connect()
	defer client.Close()

	lock, err := client.Lock(context.Background(), "report", oarlock.WithWait(30*time.Second))
	if errors.Is(err, oarlock.ErrTaken) {
		fmt.Println("somebody else is writing the report")
		return
	} else if err != nil {
		log.Fatal(err)
	}
	defer lock.Release()

	ctx := lock.Context(context.Background())
	for page := range 3 {
		if _, err := client.Put(ctx, fmt.Sprint("/report/", page), []byte("done"), oarlock.WithGuard(lock)); err != nil {
			log.Fatal(err)
		}
	}
}

func ExampleClient_Txn() {
	client := connect()
	defer client.Close()

	result, err := client.Txn(context.Background(), oarlock.Txn{
		If:   []oarlock.Condition{oarlock.Absent("/users/ada")},
		Then: []oarlock.Op{oarlock.OpPut("/users/ada", []byte("admin")), oarlock.OpAdd("/user-count", 1)},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("created:", result.Succeeded)
}

func ExampleClient_Watch() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	_, revision, err := client.Range(ctx, "/config/")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Put(ctx, "/config/colour", []byte("blue")); err != nil {
		log.Fatal(err)
	}
	for events, err := range client.Watch(ctx, "/config/", oarlock.WithAfter(revision)) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s %s\n", events[0].Type, events[0].Key)
		break
	}
}

func ExampleClient_JoinPool() {
	client := connect()
	defer client.Close()
	// A server would use signal.NotifyContext.
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	if err := client.CreatePool(ctx, "carts", 4); err != nil {
		log.Fatal(err)
	}
	err := client.JoinPool(ctx, "carts", "carts-7", func(ctx context.Context, shard *oarlock.Shard) error {
		if _, err := client.Add(ctx, "/carts/"+shard.Name()+"/starts", 1, oarlock.WithGuard(shard)); err != nil {
			return err
		}
		stop()
		<-ctx.Done() // the shard must move, or may be lost
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleClient_Register() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	registration, err := client.Register(ctx, "web", "web-1", "10.0.0.7", 80, oarlock.WithZone("a"))
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Close()

	web, err := client.Resolve(ctx, "web")
	if err != nil {
		log.Fatal(err)
	}
	defer web.Close()
	for _, instance := range web.Instances() {
		fmt.Println(instance.Name, instance.HostPort())
	}
}

// A guard can travel to another process, which then writes in the holder's name.
func ExampleGuard() {
	message, err := json.Marshal(oarlock.Guard{Kind: oarlock.GuardLock, Name: "report", Token: 17})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(message))
	// Output: {"kind":"lock","name":"report","token":"17"}
}
