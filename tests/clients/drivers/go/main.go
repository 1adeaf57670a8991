// Driver plays the scenarios of tests/clients with the Go client. The README there describes its protocol.
package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// request is one line of input. Each call uses some of the fields.
type request struct {
	ID     uint64
	Call   string
	As     string
	Target uint64

	Endpoints      []string
	SessionTimeout seconds `json:"session_timeout"`
	Timeout        seconds
	Discover       bool
	Lineage        string
	ConfigFile     string `json:"config_file"`
	CACert, Cert   string
	CertKey        string `json:"cert_key"`
	TokenFile      string `json:"token_file"`
	User, Password string

	Key, Prefix, Value    text
	Expected              *text
	Delta                 int64
	When, Then, Otherwise [][2]text
	Guard                 string
	Covered               bool
	IdempotencyKey        string `json:"idempotency_key"`

	Name, Hold, Lock string
	Wait             *seconds
	LockDelay        seconds `json:"lock_delay"`
	Capacity, Weight uint64
	Priority         *uint32
	Preempt          bool
	Unchecked        bool

	After               *uint64
	Stream, View, Shard string

	Pool, Instance, Service, Address, Handle string
	Slots, Port                              int
	Prepare                                  bool
	Health                                   oarlock.Health

	Queue, Slot          string
	Payload              text
	Attempts             int
	Delay, Pause, Linger seconds
	Seconds, Limit       *seconds
	Fail                 bool
}

type seconds float64

func (s seconds) duration() time.Duration { return time.Duration(float64(s) * float64(time.Second)) }

// text is a key or value. In JSON, bytes that are not UTF-8 are written as "hex:00ff".
type text string

func (t text) MarshalText() ([]byte, error) {
	if utf8.ValidString(string(t)) {
		return []byte(t), nil
	}
	return []byte("hex:" + hex.EncodeToString([]byte(t))), nil
}

func (t *text) UnmarshalText(encoded []byte) error {
	digits, isHex := strings.CutPrefix(string(encoded), "hex:")
	if !isHex {
		*t = text(encoded)
		return nil
	}
	decoded, err := hex.DecodeString(digits)
	*t = text(decoded)
	return err
}

type object = map[string]any

// driver has the client, and the things to which calls have given names.
type driver struct {
	client *oarlock.Client
	named  sync.Map
	calls  sync.Map // the context.CancelFunc of each call that runs, by its id
	output sync.Mutex
}

func main() {
	var d driver
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, unix.SIGTERM)

	input := json.NewDecoder(bufio.NewReader(os.Stdin))
	for {
		r := new(request)
		if err := input.Decode(r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		d.calls.Store(r.ID, cancel)
		if r.Call == "connect" {
			d.answer(ctx, r)
			go d.shutDownAt(terminated)
		} else {
			go d.answer(ctx, r)
		}
	}
}

func (d *driver) shutDownAt(terminated <-chan os.Signal) {
	<-terminated
	d.shutDown(oarlock.ShutdownTimeout)
	os.Exit(0)
}

// shutDown reports whether the shutdown has ended before the limit.
func (d *driver) shutDown(limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	err := d.client.Shutdown(ctx)
	if err != nil {
		log.Print(err)
	}
	return !errors.Is(err, context.DeadlineExceeded)
}

func (d *driver) answer(ctx context.Context, r *request) {
	result, err := d.execute(ctx, r)
	// The context ends here, to show that no result depends on it.
	d.cancel(r.ID)
	line := object{"ok": result}
	if err != nil {
		line = describe(err)
	} else if result == nil {
		line["ok"] = object{}
	}
	line["id"] = r.ID
	d.print(line, now())
	// Notices about a lock begin after the answer with its token.
	if lock, unknown := find[*heldLock](d, r.As); err == nil && unknown == nil {
		d.monitor(r, lock)
	}
}

func (d *driver) cancel(id uint64) {
	if cancel, ok := d.calls.LoadAndDelete(id); ok {
		cancel.(context.CancelFunc)()
	}
}

func describe(err error) object {
	line := object{"error": "Driver", "message": err.Error()}
	var failure *oarlock.Error
	if errors.As(err, &failure) {
		line["code"] = failure.Code
		line["cause"] = failure.Cause
	}
	switch {
	case errors.Is(err, errFailed):
		line["error"] = "Failed"
	case errors.Is(err, oarlock.ErrExhausted):
		line["error"] = "Exhausted"
	case errors.Is(err, context.Canceled):
		line["error"] = "Cancelled"
	case errors.Is(err, oarlock.ErrClosed):
		line["error"] = "Closed"
	case errors.Is(err, oarlock.ErrNotProposed):
		line["error"] = "NotProposed"
	case errors.Is(err, oarlock.ErrUnknown):
		line["error"] = "Unknown"
	case errors.Is(err, oarlock.ErrInvalid):
		line["error"] = "Invalid"
	case errors.Is(err, oarlock.ErrRejected):
		line["error"] = "Rejected"
	case errors.Is(err, oarlock.ErrNotHeld):
		line["error"] = "NotHeld"
	}
	return line
}

func (d *driver) print(line object, at int64) {
	line["at"] = at
	d.output.Lock()
	defer d.output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func now() int64 {
	var clock unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &clock); err != nil {
		log.Fatal(err)
	}
	return clock.Nano()
}

// find returns the result of an earlier call.
func find[T any](d *driver, name string) (T, error) {
	value, _ := d.named.Load(name)
	found, ok := value.(T)
	if !ok {
		return found, fmt.Errorf("%q is a %T, which does not fit the call", name, value)
	}
	return found, nil
}

// keep gives the result of a call its name.
func (d *driver) keep(r *request) func(any, error) (object, error) {
	return func(value any, err error) (object, error) {
		if err == nil {
			d.named.Store(r.As, value)
		}
		return nil, err
	}
}

func (d *driver) execute(ctx context.Context, r *request) (object, error) {
	switch r.Call {
	case "connect":
		return nil, d.connect(r)
	case "close":
		return nil, d.client.Close()
	case "shutdown":
		limit := oarlock.ShutdownTimeout
		if r.Limit != nil {
			limit = r.Limit.duration()
		}
		return object{"finished": d.shutDown(limit)}, nil
	case "health":
		return object{"ready": d.client.Ready(), "healthy": d.client.Health().Check(maxViewAge) == nil}, nil
	case "lead", "enqueue", "work", "once":
		return d.runRecipe(ctx, r)
	case "cancel":
		d.cancel(r.Target)
		return nil, nil
	case "get", "range":
		return d.readKeys(ctx, r)
	case "put", "delete", "add", "cas", "txn":
		return d.writeKeys(ctx, r)
	case "lock", "read_lock", "write_lock", "semaphore", "campaign":
		return d.acquire(ctx, r)
	case "check", "check_token", "release", "proclaim":
		return d.useHold(ctx, r)
	case "leader":
		leader, err := d.client.Leader(ctx, r.Name)
		return describeLeader(leader), err
	case "watch", "observe":
		return d.keep(r)(d.openStream(r), nil)
	case "next":
		return d.next(ctx, r)
	case "cache":
		return d.keep(r)(d.client.Cache(ctx, string(r.Prefix)))
	case "resolve":
		return d.keep(r)(d.client.Resolve(ctx, r.Service))
	case "routes":
		return d.keep(r)(d.client.Routes(ctx, r.Pool))
	case "read":
		return d.readView(r)
	case "create_pool":
		return nil, d.client.CreatePool(ctx, r.Name, r.Slots)
	case "join_pool":
		return d.keep(r)(d.joinPool(r), nil)
	case "ephemeral":
		return d.keep(r)(d.client.Ephemeral(ctx, string(r.Key), []byte(r.Value)))
	case "register":
		return d.keep(r)(d.client.Register(ctx, r.Service, r.Instance, r.Address, r.Port))
	case "set_health":
		registration, err := find[*oarlock.Registration](d, r.Handle)
		if err != nil {
			return nil, err
		}
		return nil, registration.SetHealth(ctx, r.Health, "")
	case "leave":
		handle, err := find[io.Closer](d, r.Handle)
		if err != nil {
			return nil, err
		}
		return nil, handle.Close()
	}
	return nil, fmt.Errorf("unknown call %q", r.Call)
}

func (d *driver) connect(r *request) (err error) {
	d.client, err = oarlock.NewClient(oarlock.Config{
		Endpoints:        r.Endpoints,
		SessionTimeout:   r.SessionTimeout.duration(),
		Timeout:          r.Timeout.duration(),
		DisableDiscovery: !r.Discover,
		Lineage:          r.Lineage,
		ConfigFile:       r.ConfigFile,
		Hooks:            oarlock.Hooks{ClusterChanged: d.reportChange},
		CAFile:           r.CACert,
		CertFile:         r.Cert,
		KeyFile:          r.CertKey,
		TokenFile:        r.TokenFile,
		User:             r.User,
		Password:         r.Password,
		Logger:           slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	return err
}

func (d *driver) reportChange(change oarlock.ClusterChange) {
	d.print(object{"notice": "cluster_changed", "kind": change.Kind}, now())
}
