package wire

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"syscall"
	"time"
)

// Timeout is the default for the longest wait for a frame.
const Timeout = 30 * time.Second

const maxReplyBytes = 64 << 20

// ErrExpired means that the server has answered a connect request with "expired".
var ErrExpired = errors.New("the session has expired")

// IsClosed reports whether the error means that the server has closed the connection.
func IsClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// Session is what a client keeps between connections. ID 0 asks for a new session.
type Session struct {
	ID        int64
	Password  [16]byte
	TimeoutMs int32
	LastZxid  int64
}

// ConnectRequest returns the first frame of a connection, with the optional field readOnly.
func (s Session) ConnectRequest() []byte {
	return Frame(0, s.LastZxid, s.TimeoutMs, s.ID, s.Password[:], false)
}

// Conn is a connection. One goroutine may send while another one receives.
type Conn struct {
	*net.TCPConn
	Session Session
	Timeout time.Duration
	reader  *bufio.Reader
	lastXid int32
}

// Dial opens a connection, and sends nothing.
func Dial(address string) (*Conn, error) {
	socket, err := net.DialTimeout("tcp", address, Timeout)
	if err != nil {
		return nil, err
	}
	return &Conn{TCPConn: socket.(*net.TCPConn), Timeout: Timeout, reader: bufio.NewReader(socket)}, nil
}

// Connect opens a session, or reattaches to one.
func Connect(address string, session Session) (*Conn, error) {
	c, err := Dial(address)
	if err != nil {
		return nil, err
	}
	c.Session = session
	if err = c.Send(session.ConnectRequest()); err == nil {
		err = c.ReadConnectResponse()
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// ReadConnectResponse reads the answer to Session.ConnectRequest into c.Session.
func (c *Conn) ReadConnectResponse() error {
	frame, err := c.ReadFrame()
	if err != nil {
		return err
	}
	d := decoder{rest: frame}
	d.require(d.int32() == 0, "the protocol version is not 0")
	c.Session.TimeoutMs = d.int32()
	id := d.int64()
	password := d.buffer()
	d.require(len(password) == len(c.Session.Password), "the password has not 16 bytes")
	d.require(d.byte() == 0, "the server is read-only")
	if err := d.finish(); err != nil {
		return fmt.Errorf("connect response %x: %w", frame, err)
	}
	if c.Session.TimeoutMs == 0 {
		return ErrExpired
	}
	if c.Session.ID != 0 && id != c.Session.ID {
		return fmt.Errorf("a reconnect to session %#x got session %#x", c.Session.ID, id)
	}
	c.Session.ID = id
	copy(c.Session.Password[:], password)
	return nil
}

// Send writes raw bytes.
func (c *Conn) Send(data []byte) error {
	if err := c.SetWriteDeadline(time.Now().Add(c.Timeout)); err != nil {
		return err
	}
	_, err := c.Write(data)
	return err
}

// ReadFrame returns the next frame without its length.
func (c *Conn) ReadFrame() ([]byte, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.Timeout)); err != nil {
		return nil, err
	}
	var prefix [4]byte
	if _, err := io.ReadFull(c.reader, prefix[:]); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(prefix[:])
	if length > maxReplyBytes {
		return nil, fmt.Errorf("a frame has the length %d", length)
	}
	frame := make([]byte, length)
	_, err := io.ReadFull(c.reader, frame)
	return frame, err
}

// Encode returns the frames of the requests, and their xids.
func (c *Conn) Encode(requests ...Request) (frames []byte, xids []int32) {
	for _, request := range requests {
		var xid int32
		switch request.Op {
		case OpPing:
			xid = XidPing
		case OpAuth:
			xid = XidAuth
		case OpSetWatches, OpSetWatches2:
			xid = XidSetWatches
		default:
			c.lastXid++
			xid = c.lastXid
		}
		frames = append(frames, request.Frame(xid)...)
		xids = append(xids, xid)
	}
	return frames, xids
}

// Receive reads the next reply, which must have this xid, and the events before it.
//
// It also checks what holds on every connection: the zxid of replies never falls, and an event arrives before the
// first reply with its zxid.
func (c *Conn) Receive(xid int32, op Op) (Reply, error) {
	var reply Reply
	for {
		frame, err := c.ReadFrame()
		if err != nil {
			return reply, err
		}
		d := decoder{rest: frame}
		received := d.int32()
		reply.Zxid = d.int64()
		code := d.int32()
		if received == XidEvent {
			event := d.event(reply.Zxid, code)
			if err := d.finish(); err != nil {
				return reply, fmt.Errorf("event %.80x: %w", frame, err)
			}
			if event.Zxid != -1 && event.Zxid <= c.Session.LastZxid {
				return reply, fmt.Errorf("event %+v arrived after a reply with zxid %d", event, c.Session.LastZxid)
			}
			reply.Events = append(reply.Events, event)
			continue
		}
		if received != xid {
			return reply, fmt.Errorf("expected the reply to %v with xid %d, got xid %d", op, xid, received)
		}
		reply.Body = d.rest
		reply.Result = Result{Op: op, Err: code}
		// Clients ignore the body of an error, which ZooKeeper sends in a few cases.
		if code == 0 {
			reply.Result = d.result(op)
			if err := d.finish(); err != nil {
				return reply, fmt.Errorf("reply to %v %.120x: %w", op, frame, err)
			}
		}
		return reply, c.noteZxid(reply)
	}
}

func (c *Conn) noteZxid(reply Reply) error {
	switch {
	case reply.Op == OpAuth || reply.Op == OpSASL:
		if reply.Zxid != 0 {
			return fmt.Errorf("the reply to %v has zxid %d, not 0", reply.Op, reply.Zxid)
		}
	case reply.Err == ErrUnimplemented:
		// ZooKeeper sends zxid -1.
	case reply.Zxid < c.Session.LastZxid:
		return fmt.Errorf("the zxid fell from %d to %d in a reply to %v", c.Session.LastZxid, reply.Zxid, reply.Op)
	default:
		c.Session.LastZxid = reply.Zxid
	}
	return nil
}

// Pipeline sends all requests at once. With an error, it returns the replies that arrived before it.
func (c *Conn) Pipeline(requests ...Request) ([]Reply, error) {
	frames, xids := c.Encode(requests...)
	// A server may stop reading until its replies are read.
	sent := make(chan error, 1)
	go func() { sent <- c.Send(frames) }()
	replies := make([]Reply, 0, len(requests))
	for index, request := range requests {
		reply, err := c.Receive(xids[index], request.Op)
		if err != nil {
			return replies, err
		}
		replies = append(replies, reply)
	}
	return replies, <-sent
}

// Call sends one request, and waits for its reply.
func (c *Conn) Call(request Request) (Reply, error) {
	replies, err := c.Pipeline(request)
	if err != nil {
		return Reply{}, err
	}
	return replies[0], nil
}

// FourLetterWord sends the text on a new connection, and returns the answer.
func FourLetterWord(address, text string) (string, error) {
	c, err := Dial(address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err := errors.Join(c.Send([]byte(text)), c.SetReadDeadline(time.Now().Add(Timeout))); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(c)
	return string(answer), err
}

// Metric returns an integer from the answer to mntr.
func Metric(address, name string) (int, error) {
	answer, err := FourLetterWord(address, "mntr")
	if err != nil {
		return 0, err
	}
	return findNumber(answer, name)
}

// ResidentBytes returns the resident memory of a server on this machine.
func ResidentBytes(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	kibibytes, err := findNumber(string(status), "VmRSS:")
	return kibibytes << 10, err
}

func findNumber(text, name string) (int, error) {
	match := regexp.MustCompile(`(?m)^` + name + `\s+(\d+)`).FindStringSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("no %s in %.200q", name, text)
	}
	return strconv.Atoi(match[1])
}
