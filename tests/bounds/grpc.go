// Sends gRPC requests that were encoded before, and discards large responses without decoding them.

package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// inspectedBytesMax is the size above which a message of a stream is taken for data, and not searched for errors.
const inspectedBytesMax = 16 << 10

var (
	asJSON      = protojson.MarshalOptions{UseProtoNames: true}
	streamError = regexp.MustCompile(`"(error|refused|goodbye|canceled)":\s*[{t].*`)
)

// rpcLoad is a load of calls of one gRPC method.
type rpcLoad struct {
	// text is the template of the request: see parseRequest and carelessClient.expand.
	text string
	// size defaults to 300 requests at once.
	size loadTraits
	// user defaults to the careless user.
	user  string
	setup []setupStep
	// until is set for a stream without an end. A message with this text in its JSON makes the request a success.
	until string
	// meanwhile is repeated while the requests are open.
	meanwhile setupStep
	// undo runs after the cell.
	undo setupStep
}

// rpc returns a load with all defaults.
func rpc(text string, setup ...setupStep) rpcLoad { return rpcLoad{text: text, setup: setup} }

// rootRPC returns a load of calls that need an operator's permissions.
func rootRPC(text string, setup ...setupStep) rpcLoad {
	return rpc(text, setup...).asRoot()
}

func (l rpcLoad) asRoot() rpcLoad {
	l.user = rootUser
	return l
}

func (l rpcLoad) sized(size loadTraits) rpcLoad {
	l.size = size
	return l
}

func (l rpcLoad) awaiting(text string) rpcLoad {
	l.until = text
	return l
}

func (l rpcLoad) during(step setupStep) rpcLoad {
	l.meanwhile = step
	return l
}

func (l rpcLoad) undoneBy(step setupStep) rpcLoad {
	l.undo = step
	return l
}

func (l rpcLoad) traits() loadTraits { return cmp.Or(l.size, times(300)) }

// encode runs the set-up, and returns the requests. Equal requests share their bytes.
func (l rpcLoad) encode(c *carelessClient, marshal func(proto.Message) ([]byte, error)) ([][]byte, error) {
	if err := c.setUp(l.setup); err != nil {
		return nil, err
	}
	c.repeatMeanwhile(l.meanwhile)
	c.undoLater(l.undo)

	requests := make([][]byte, c.count)
	isNumbered := regexp.MustCompile(`\$(n|id|token)`).MatchString(l.text)
	for number := range requests {
		if number > 0 && !isNumbered {
			requests[number] = requests[0]
			continue
		}
		message, err := parseRequest(methodOf(c.kind), c.expand(l.text, number))
		if err != nil {
			return nil, err
		}
		if requests[number], err = marshal(message); err != nil {
			return nil, err
		}
	}
	return requests, nil
}

func (l rpcLoad) prepare(c *carelessClient) (requestSender, error) {
	requests, err := l.encode(c, proto.Marshal)
	if err != nil {
		return nil, err
	}
	connectionFor := c.connectGRPC()
	method := methodOf(c.kind)
	path := methodPath(method)
	description := &grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()}
	return func(ctx context.Context, number int) error {
		ctx = c.bed.as(ctx, cmp.Or(l.user, carelessUser))
		stream, err := connectionFor(number).NewStream(ctx, description, path, grpc.ForceCodecV2(rawCodec{}))
		if err != nil {
			return err
		}
		if err := stream.SendMsg(requests[number]); err != nil && err != io.EOF {
			return err
		}
		for c.stalled.Load() && ctx.Err() == nil {
			pause(ctx, 100*time.Millisecond)
		}
		return l.receive(stream, method)
	}, nil
}

func (l rpcLoad) receive(stream grpc.ClientStream, method protoreflect.MethodDescriptor) error {
	if l.until == "" {
		return drain(stream)
	}
	for {
		var encoded []byte
		if err := stream.RecvMsg(&encoded); err != nil {
			return err
		}
		if encoded == nil {
			break
		}

		message := dynamicpb.NewMessage(method.Output())
		if err := proto.Unmarshal(encoded, message); err != nil {
			return err
		}
		text := asJSON.Format(message)
		if failure := streamError.FindString(text); failure != "" {
			return errors.New(failure)
		}
		if strings.Contains(text, l.until) {
			break
		}
	}
	go drain(stream)
	return nil
}

func drain(stream grpc.ClientStream) error {
	for {
		if err := stream.RecvMsg(nil); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// rawCodec sends a []byte as it is. It receives into a *[]byte, which stays nil for a large message.
type rawCodec struct{}

func (rawCodec) Name() string { return "" }

func (rawCodec) Marshal(message any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(message.([]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, message any) error {
	if encoded, isWanted := message.(*[]byte); isWanted && data.Len() <= inspectedBytesMax {
		*encoded = append([]byte{}, data.Materialize()...)
	}
	return nil
}

// connectGRPC opens the client's connections, and returns the choice among them for each request.
func (c *carelessClient) connectGRPC() func(number int) *grpc.ClientConn {
	connect := func(streamWindow int32, options ...grpc.DialOption) *grpc.ClientConn {
		options = append(options, grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(1<<30))
		connection := dialGRPC(c.bed.target(), options...)
		context.AfterFunc(c.ctx, func() { connection.Close() })
		connection.Connect()
		return connection
	}

	switch c.shape {
	case slowReader:
		// Responses are held back in two ways: by small windows, and by a socket that is hardly read.
		connections := []*grpc.ClientConn{connect(64 << 10), connect(16<<20, grpc.WithContextDialer(c.dial))}
		return func(number int) *grpc.ClientConn { return connections[number%2] }
	case cancellation:
		// A server may close a connection for its many resets, which must not hit the first request.
		connections := []*grpc.ClientConn{connect(1 << 20), connect(1 << 20)}
		return func(number int) *grpc.ClientConn { return connections[min(number, 1)] }
	}
	connection := connect(1 << 20)
	return func(int) *grpc.ClientConn { return connection }
}

func dialGRPC(member *limitedMember, options ...grpc.DialOption) *grpc.ClientConn {
	retries := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: time.Second}
	connection, err := grpc.NewClient("passthrough:///"+member.address(clientPort), append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(), grpc.WithReadBufferSize(256<<10),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retries, MinConnectTimeout: setupTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))...)
	if err != nil {
		panic(err) // Only invalid options cause an error.
	}
	return connection
}

// jsonReply is a response in JSON.
type jsonReply string

// field returns the first string or number with this name, at any depth.
func (r jsonReply) field(name string) string {
	_, rest, _ := strings.Cut(string(r), `"`+name+`":`)
	rest = strings.TrimLeft(rest, ` "`)
	return rest[:max(0, strings.IndexAny(rest, `",}`))]
}

// call makes one unary call, for a set-up or a check.
func call(ctx context.Context, connection *grpc.ClientConn, kind, text string) (jsonReply, error) {
	method := methodOf(kind)
	request, err := parseRequest(method, text)
	if err != nil {
		return "", err
	}
	response := dynamicpb.NewMessage(method.Output())
	err = connection.Invoke(ctx, methodPath(method), request, response)
	return jsonReply(asJSON.Format(response)), err
}
