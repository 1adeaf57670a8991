// Sends requests over HTTP/1.1, each on a connection of its own: calls in JSON, plain routes, and the console's pages.

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
)

const loginForm = "user=" + rootUser + "&password=" + password

// jsonLoad sends the requests of a gRPC load in JSON.
type jsonLoad struct {
	rpcLoad
	path string
}

// inJSON converts a generator. Loads of a single request test how it is applied, which does not depend on JSON.
func inJSON(g loadGenerator, path string) loadGenerator {
	convert := func(load carelessLoad) carelessLoad {
		if load == nil || load.traits().count == 1 {
			return nil
		}
		size := load.traits()
		size.count = min(size.count, 2**memoryMiB)
		return jsonLoad{load.(rpcLoad).sized(size), path}
	}
	return loadGenerator{ordinary: convert(g.ordinary), large: convert(g.large), many: convert(g.many), leftOut: g.leftOut}
}

func (l jsonLoad) prepare(c *carelessClient) (requestSender, error) {
	bodies, err := l.encode(c, asJSON.Marshal)
	headers := "Authorization: " + c.bed.token(cmp.Or(l.user, carelessUser)) + "\r\n"
	return func(ctx context.Context, number int) error {
		return c.exchangeHTTP(ctx, "POST "+l.path, headers, bodies[number], func(response *http.Response) error {
			if methodOf(c.kind).IsStreamingServer() {
				return readLines(response.Body, l.until)
			}
			return discard(response.Body)
		})
	}, err
}

// pageLoad is a load of requests for a route or for a page of the console.
type pageLoad struct {
	// request is a template of method and path, and body of the body.
	request, body string
	size          loadTraits
	setup         []setupStep
	// tokenFrom is a template of a request that is sent once for each number. The body of its response becomes $token.
	tokenFrom string
	// events asks for server-sent events.
	events    bool
	meanwhile setupStep
}

func get(path string, setup ...setupStep) pageLoad {
	return pageLoad{request: "GET " + path, setup: setup}
}

func getLarge(path string, setup ...setupStep) pageLoad {
	return pageLoad{request: "GET " + path, setup: setup, size: megabyteReads()}
}

func (l pageLoad) traits() loadTraits { return cmp.Or(l.size, times(300)) }

func (l pageLoad) prepare(c *carelessClient) (requestSender, error) {
	if err := c.setUp(l.setup); err != nil {
		return nil, err
	}
	c.repeatMeanwhile(l.meanwhile)

	headers := "Authorization: " + c.bed.token(carelessUser) + "\r\n"
	if strings.Contains(l.request, " /v1/services") {
		headers += c.expand("Oarlock-Session: $session\r\nOarlock-Secret: "+hexSecret+"\r\n", 0)
	}
	if l.tokenFrom != "" {
		if err := c.fetchTokens(l.tokenFrom, headers); err != nil {
			return nil, err
		}
	}
	if strings.HasPrefix(c.kind, "console/") {
		var err error
		if headers, err = c.logInToConsole(); err != nil {
			return nil, err
		}
	}
	if l.events {
		headers += "Accept: text/event-stream\r\n"
	}

	body := []byte(l.body)
	return func(ctx context.Context, number int) error {
		return c.exchangeHTTP(ctx, c.expand(l.request, number), headers, body, func(response *http.Response) error {
			if response.StatusCode >= 300 && strings.HasPrefix(l.request, "GET") {
				return errors.New("redirected to " + response.Header.Get("Location"))
			}
			if l.events {
				return readLines(response.Body, "data:")
			}
			return discard(response.Body)
		})
	}, nil
}

// fetchTokens sends a request for each number, and keeps the body of its response as $token.
func (c *carelessClient) fetchTokens(request, headers string) error {
	return inParallel(c.count, 32, func(number int) error {
		key := c.expand("Idempotency-Key: token-of-request-$id\r\n", number)
		return c.bed.eventually(answerTimeout(), func(ctx context.Context) error {
			ctx, disconnect := context.WithCancel(ctx)
			defer disconnect()
			return c.exchangeHTTP(ctx, c.expand(request, number), headers+key, nil, func(response *http.Response) error {
				token, err := io.ReadAll(response.Body)
				c.tokens.Store(number, strings.TrimSpace(string(token)))
				return err
			})
		})
	})
}

// logInToConsole returns the headers of a browser that has logged in.
func (c *carelessClient) logInToConsole() (string, error) {
	headers := "Sec-Fetch-Site: same-origin\r\n"
	err := c.bed.eventually(answerTimeout(), func(ctx context.Context) error {
		return c.exchangeHTTP(ctx, "POST /console/login", headers, []byte(loginForm), func(response *http.Response) error {
			cookie, _, _ := strings.Cut(response.Header.Get("Set-Cookie"), ";")
			if cookie == "" {
				return errors.New("the login to the console gave no cookie")
			}
			headers += "Cookie: " + cookie + "\r\n"
			return nil
		})
	})
	return headers, err
}

// exchangeHTTP sends a request, and passes a successful response to read. The socket stays open until the context ends.
func (c *carelessClient) exchangeHTTP(ctx context.Context, request, headers string, body []byte, read func(*http.Response) error) error {
	address := c.bed.target().address(clientPort)
	socket, err := c.dial(ctx, address)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { socket.Close() })
	head := fmt.Appendf(nil, "%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n%s\r\n", request, address, len(body), headers)
	// A refusal may arrive before the body is sent.
	go (&net.Buffers{head, body}).WriteTo(socket)

	response, err := http.ReadResponse(bufio.NewReader(socket), nil)
	if err != nil {
		return err
	}
	if response.StatusCode < 400 {
		return read(response)
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, 500))
	switch response.StatusCode {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return fmt.Errorf("%w: %s", errOverloaded, text)
	}
	return fmt.Errorf("%s: %s", response.Status, text)
}

// readLines reads a stream to its end, or up to a line that is large or has the text until. It then reads on in the background.
func readLines(body io.Reader, until string) error {
	lines := bufio.NewReaderSize(body, inspectedBytesMax)
	for {
		line, err := lines.ReadSlice('\n')
		isLarge := err == bufio.ErrBufferFull
		switch {
		case !isLarge && streamError.Match(line):
			return errors.New(string(streamError.Find(line)))
		case until != "" && (isLarge || bytes.Contains(line, []byte(until))):
			go discard(body)
			return nil
		case until == "" && err == io.EOF:
			return nil
		case err != nil && !isLarge:
			return err
		}
	}
}

func discard(body io.Reader) error { return errorOf(io.Copy(io.Discard, body)) }
