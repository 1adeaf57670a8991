// Runs the careless clients of a cell, in any protocol.

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// carelessLoad describes requests of one kind.
type carelessLoad interface {
	traits() loadTraits
	// prepare stores the data, encodes the requests, and connects.
	prepare(*carelessClient) (requestSender, error)
}

// requestSender sends the request with a number, and waits for its answer. Streams stay open until the context ends.
type requestSender func(ctx context.Context, number int) error

// sendBufferBytes limits what a careless client's socket holds before the member reads it.
const sendBufferBytes = 128 << 10

// shapesThatSucceed have only ordinary requests, so a member must not refuse them all.
var shapesThatSucceed = []loadShape{manyAtOnce, endingTogether}

// errUnrepeatable is a sender's answer if the state that a request needs has ended with its cancellation.
var errUnrepeatable = errors.New("the request cannot be repeated")

// loadTraits has the properties of a load that do not depend on its protocol.
type loadTraits struct {
	// count is the number of requests at once; in ZooKeeper's protocol, of connections.
	count int
	// largeReplies makes the load fit for a slow reader.
	largeReplies bool
	// completes makes the client wait for all answers. Such a load cannot be repeated, so it is never cancelled.
	completes bool
	// spoils means that later cells need a new cluster.
	spoils bool
	// heaviest is set if a single request may be large enough for the published bound.
	heaviest heavyRequest
}

func (t loadTraits) with(heaviest heavyRequest) loadTraits {
	t.heaviest = heaviest
	return t
}

// allSpoiling is a number of requests that use up their data, or leave too much of it.
func allSpoiling(count int) loadTraits {
	return loadTraits{count: count, completes: true, spoils: true}
}

func times(count int) loadTraits   { return loadTraits{count: count} }
func reading(count int) loadTraits { return loadTraits{count: count, largeReplies: true} }

// megabyteReads asks for replies of 1 MB that are together twice a member's memory.
func megabyteReads() loadTraits { return reading(2 * *memoryMiB) }

var (
	once         = loadTraits{count: 1, completes: true}
	onceSpoiling = allSpoiling(1)
	// connectionLeak exceeds a member's limit of connections.
	connectionLeak = allSpoiling(connectionsMax * 11 / 10)
)

// carelessClient is one run of a load.
type carelessClient struct {
	shapedLoad
	bed *testBed
	// ctx ends when the client disconnects.
	ctx    context.Context
	number int
	count  int
	// tokens has the value of $token for each request.
	tokens sync.Map
	// stalled is true while a slow reader hardly reads.
	stalled atomic.Bool
	tally   outcomeTally
	send    requestSender
	// meanwhile causes events while the requests are open.
	meanwhile func(context.Context)
	cleanups  []func()
}

func (b *testBed) newClient(ctx context.Context, load shapedLoad) *carelessClient {
	b.clients++
	return &carelessClient{shapedLoad: load, bed: b, ctx: ctx, number: b.clients, count: scaled(load.load.traits().count)}
}

// expand replaces the variables in the template of a request.
func (c *carelessClient) expand(template string, number int) string {
	token, _ := c.tokens.Load(number)
	for variable, value := range map[string]any{
		"$n":       number,                          // number of the request
		"$own":     fmt.Sprint("own", c.number),     // name that no other client uses
		"$session": c.number * 1_000_000,            // id of the client's session or lease
		"$id":      c.number*1_000_000 + 1 + number, // number that no other request uses
		"$token":   token,                           // field of the reply to a step of the set-up
	} {
		template = strings.ReplaceAll(template, variable, fmt.Sprint(value))
	}
	return template
}

// run prepares the clients, lets them work together, and removes what they have left.
func (cell matrixCell) run(b *testBed, report *cellReport) error {
	connected, disconnect := context.WithCancel(b.ctx)
	defer disconnect()
	var clients []*carelessClient
	for _, part := range cell {
		client := b.newClient(connected, part)
		var err error
		if client.send, err = part.load.prepare(client); err != nil {
			return fmt.Errorf("set-up: %w", err)
		}
		clients = append(clients, client)
	}
	if cell[0].shape == uncached {
		for _, member := range b.members {
			if err := member.dropCachedFiles(); err != nil {
				return fmt.Errorf("set-up: %w", err)
			}
		}
	}
	report.publishedWait = cell.publishedWait()
	report.judgesLongestWrite = cell[0].shape == endingTogether
	b.forgetWaits()

	requests, cancel := context.WithCancel(connected)
	var senders sync.WaitGroup
	var working sync.WaitGroup
	for _, client := range clients {
		working.Go(func() { client.work(requests, &senders) })
	}
	working.Wait()
	report.harm(b.checkNewcomers())
	for _, client := range clients {
		client.stalled.Store(false)
	}
	for _, client := range clients {
		client.waitForAnswer()
	}

	// The gRPC connections stay open for this check, because closing them is an easier way to end their work.
	cancel()
	senders.Wait()
	if len(cell) == 1 && cell[0].shape == cancellation && !*untimed && !b.becomesIdle(cancelledWorkMax) {
		report.harm(fmt.Errorf("cancelled work goes on after %v of processor time", cancelledWorkMax))
	}

	disconnect()
	for _, client := range clients {
		report.outcomes = append(report.outcomes, client.tally.String())
		report.fail(client.tally.verdict(len(cell) == 1 && slices.Contains(shapesThatSucceed, client.shape)))
		for _, cleanup := range client.cleanups {
			if !report.harmed {
				cleanup()
			}
		}
	}
	// The next cell must not be blamed for this one's work.
	if !report.harmed {
		b.becomesIdle(5 * time.Second)
	}
	return nil
}

// work sends all requests at once, and returns when they are answered or the cell's time is over.
func (c *carelessClient) work(ctx context.Context, senders *sync.WaitGroup) {
	limit := *cellTime
	if c.shape == endingTogether {
		limit = stepTimeout
	} else if c.load.traits().completes {
		limit = max(limit, answerTimeout())
	}
	working, finish := context.WithTimeout(ctx, limit)
	defer finish()
	c.stalled.Store(c.shape == slowReader)

	c.tally.open.Store(int64(c.count))
	for number := range c.count {
		senders.Go(func() {
			// The first request has a head start, is never cancelled early, and so shows that the requests are valid.
			if c.shape == cancellation && number > 0 {
				c.sendImpatiently(working, number)
			} else {
				c.tally.add(ctx, c.send(ctx, number))
			}
			if c.tally.open.Add(-1) == 0 {
				finish()
			}
		})
	}
	if c.meanwhile != nil {
		senders.Go(func() {
			for pause(ctx, 250*time.Millisecond) && c.tally.open.Load() > 0 {
				c.meanwhile(ctx)
			}
		})
	}

	// Every bystander gets a turn, even if the load is quickly done.
	pause(ctx, 60*time.Millisecond)
	<-working.Done()
}

// sendImpatiently cancels a request after a short time, and repeats it until it succeeds or is invalid.
func (c *carelessClient) sendImpatiently(ctx context.Context, number int) {
	random := rand.New(rand.NewPCG(*seed, uint64(number)))
	pause(ctx, 20*time.Millisecond)
	for longest := 10 * time.Millisecond; ctx.Err() == nil; longest = 200 * time.Millisecond {
		timeout := time.Duration(random.Int64N(int64(longest)))
		attempt, cancel := context.WithCancel(ctx)
		time.AfterFunc(timeout, cancel)
		// Half of the requests tell the server their deadline.
		if number%2 == 0 {
			attempt, cancel = context.WithTimeout(attempt, timeout)
		}
		err := c.send(attempt, number)
		isOver := err == errUnrepeatable
		if !isOver {
			outcome := c.tally.add(attempt, err)
			isOver = outcome == succeeded || outcome == invalid
		}
		if isOver {
			cancel()
			return
		}
		<-attempt.Done()
		cancel()
	}
}

// waitForAnswer gives the client time for one successful request, unless all have ended. Eight backups of a gibibyte in
// JSON advance together, so the first of them takes over a minute.
func (c *carelessClient) waitForAnswer() {
	c.bed.eventually(2*setupTimeout, func(context.Context) error {
		if c.tally.counts[succeeded].Load() == 0 && c.tally.open.Load() > 0 {
			return errors.New("no answer")
		}
		return nil
	})
}

// dial opens a socket that is closed when the client disconnects, and that a slow reader hardly reads.
func (c *carelessClient) dial(ctx context.Context, address string) (net.Conn, error) {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	// Closed sockets would otherwise use up the machine's ports.
	socket.(*net.TCPConn).SetLinger(0)
	// With the system's own buffers, the client would copy a gigabyte that no member reads, on the members' processors.
	socket.(*net.TCPConn).SetWriteBuffer(sendBufferBytes)
	context.AfterFunc(c.ctx, func() { socket.Close() })
	return slowSocket{socket, &c.stalled}, nil
}

// slowSocket reads a kilobyte per second while it is stalled.
type slowSocket struct {
	net.Conn
	stalled *atomic.Bool
}

func (s slowSocket) Read(buffer []byte) (int, error) {
	if s.stalled.Load() {
		time.Sleep(100 * time.Millisecond)
		buffer = buffer[:min(len(buffer), 100)]
	}
	return s.Conn.Read(buffer)
}
