// Sends pipelines of ZooKeeper's requests, and discards the bodies of the replies.

package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// znodeRequests returns requests. The path home is an existing znode that belongs to the client.
type znodeRequests func(home string) []wire.Request

// znodeLoad is a load of connections with a session each. A connection's whole pipeline counts as one request.
type znodeLoad struct {
	pipeline znodeRequests
	// size defaults to 50 connections.
	size loadTraits
	// data names an entry of sharedZnodes.
	data string
	// first is sent on each connection before the cell begins. Each connection then has a home of its own.
	first znodeRequests
}

func (l znodeLoad) traits() loadTraits { return cmp.Or(l.size, times(50)) }

func (l znodeLoad) prepare(c *carelessClient) (requestSender, error) {
	home := c.expand("/$own", 0)
	if err := l.storeData(c, home); err != nil {
		return nil, err
	}
	if l.first != nil {
		return l.prepareSessions(c, home)
	}

	frames := encodeFrames(l.pipeline(home))
	// A leak opens its connections one after another, and does not overflow the queue of the listening socket.
	connecting := make(chan struct{}, 100)
	return func(ctx context.Context, _ int) error {
		connecting <- struct{}{}
		session, err := openZnodeSession(ctx, c.bed.target(), c.dial)
		<-connecting
		if err != nil {
			return err
		}
		return session.exchange(frames)
	}, nil
}

func (l znodeLoad) storeData(c *carelessClient, home string) error {
	requests := []wire.Request{wire.Create(home, "", wire.Persistent)}
	if l.data != "" && !c.bed.stored[l.data] {
		requests = append(requests, sharedZnodes[l.data]()...)
		c.bed.stored[l.data] = true
	}
	ctx, cancel := context.WithTimeout(c.ctx, setupTimeout)
	defer cancel()
	var session *znodeSession
	err := c.bed.eventually(answerTimeout(), func(context.Context) (err error) {
		session, err = openZnodeSession(ctx, c.bed.target(), c.dial)
		return err
	})
	if err != nil {
		return err
	}
	return session.require(requests...)
}

// prepareSessions opens the sessions of a load with first requests. A cancelled pipeline is not sent again.
func (l znodeLoad) prepareSessions(c *carelessClient, parent string) (requestSender, error) {
	sessions := make([]*znodeSession, c.count)
	frames := make([][][]byte, c.count)
	err := inParallel(c.count, 16, func(number int) (err error) {
		home := fmt.Sprint(parent, "/", number)
		frames[number] = encodeFrames(l.pipeline(home))
		if sessions[number], err = openZnodeSession(c.ctx, c.bed.target(), c.dial); err != nil {
			return err
		}
		return sessions[number].require(slices.Insert(l.first(home), 0, wire.Create(home, "", wire.Persistent))...)
	})

	return func(ctx context.Context, number int) error {
		session := sessions[number]
		if session == nil {
			return errUnrepeatable
		}
		sessions[number] = nil
		context.AfterFunc(ctx, func() { session.socket.Close() })
		return session.exchange(frames[number])
	}, err
}

func encodeFrames(requests []wire.Request) (frames [][]byte) {
	var numbering wire.Conn
	for _, request := range requests {
		frame, _ := numbering.Encode(request)
		frames = append(frames, frame)
	}
	return frames
}

// znodeSession is a connection that sends pings, and is closed when the context of its opening ends.
type znodeSession struct {
	socket net.Conn
	reader *bufio.Reader
}

func openZnodeSession(ctx context.Context, member *limitedMember, dial func(context.Context, string) (net.Conn, error)) (*znodeSession, error) {
	socket, err := dial(ctx, member.address(zooKeeperPort))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { socket.Close() })
	session := &znodeSession{socket, bufio.NewReader(socket)}
	if _, err := socket.Write(wire.Session{TimeoutMs: 30_000}.ConnectRequest()); err != nil {
		return nil, err
	}
	if _, err := session.readFrame(); err != nil {
		return nil, err
	}

	go func() {
		for pause(ctx, 10*time.Second) {
			socket.Write(wire.Request{Op: wire.OpPing}.Frame(wire.XidPing))
		}
	}()
	return session, nil
}

// readFrame returns the beginning of the next frame, padded with zeros.
func (s *znodeSession) readFrame() (head [32]byte, err error) {
	var length int32
	if err := binary.Read(s.reader, binary.BigEndian, &length); err != nil {
		return head, err
	}
	read, err := io.ReadFull(s.reader, head[:min(len(head), int(length))])
	if err != nil {
		return head, err
	}
	return head, errorOf(io.CopyN(io.Discard, s.reader, int64(int(length)-read)))
}

// require sends requests with about a megabyte in flight, and returns the first error.
func (s *znodeSession) require(requests ...wire.Request) error {
	defer s.socket.SetReadDeadline(time.Time{})
	for batch := range slices.Chunk(requests, 10) {
		s.socket.SetReadDeadline(time.Now().Add(setupTimeout))
		if err := s.exchange(encodeFrames(batch)); err != nil {
			return err
		}
	}
	return nil
}

// exchange sends all frames at once, reads all replies, and returns the first error.
func (s *znodeSession) exchange(frames [][]byte) (first error) {
	go func() {
		for _, frame := range frames {
			if _, err := s.socket.Write(frame); err != nil {
				return
			}
		}
	}()

	for answered := 0; answered < len(frames); {
		head, err := s.readFrame()
		if err != nil {
			return cmp.Or(first, err)
		}
		// Events and the replies to the session's own pings have other xids.
		if request := frames[answered]; int32At(head[:], 0) == int32At(request, 4) {
			first = cmp.Or(first, replyError(wire.Op(int32At(request, 8)), head[:]))
			answered++
		}
	}
	return first
}

// replyError returns the error in the beginning of a reply.
func replyError(operation wire.Op, head []byte) error {
	const quotaExceeded, throttled, connectionLoss, operationTimeout = -125, -127, -4, -7
	code := int32At(head, 12)
	// A multi reports its failure in the results of its operations.
	if code == 0 && (operation == wire.OpMulti || operation == wire.OpMultiRead) && wire.Op(int32At(head, 16)) == wire.OpError {
		code = cmp.Or(int32At(head, 21), -1)
	}
	switch code {
	case 0:
		return nil
	case quotaExceeded, throttled, connectionLoss, operationTimeout:
		return fmt.Errorf("%w: %v got error %d", errOverloaded, operation, code)
	}
	return fmt.Errorf("%v got error %d", operation, code)
}

func int32At(data []byte, offset int) int32 { return int32(binary.BigEndian.Uint32(data[offset:])) }

// fourLetterLoad sends a four-letter word, while a session has many watches.
type fourLetterLoad string

func (fourLetterLoad) traits() loadTraits { return times(300) }

func (word fourLetterLoad) prepare(c *carelessClient) (requestSender, error) {
	session, err := openZnodeSession(c.ctx, c.bed.target(), c.dial)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, _ int) error {
		socket, err := c.dial(ctx, c.bed.target().address(zooKeeperPort))
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { socket.Close() })
		if _, err := socket.Write([]byte(word)); err != nil {
			return err
		}
		if _, err := socket.Read(make([]byte, 1)); err != nil {
			return err
		}
		return discard(socket)
	}, session.require(missingWatches(wire.OpSetWatches, 1, 5000)("/missing")...)
}
