package oarlock

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// maxLogins limits the new tokens for one call.
	maxLogins = 4
	// refusedLoginPause is the time for which a refused login is not tried again. Each costs a member much CPU time.
	refusedLoginPause = time.Second
	// firstBusyPause is the pause after a member was too busy for a login. It doubles up to maxBusyPause.
	firstBusyPause = 200 * time.Millisecond
	maxBusyPause   = 2 * time.Second
	// loginPending is the token until the cluster asks for a login. It proves nothing, and keeps the member from taking
	// the user from the client certificate.
	loginPending = "login-pending"
)

// loginToken is the token that all calls send. It is nil for a client without credentials.
type loginToken struct {
	text string
	// lifetime is the time after which the token expires even if it is in use, or zero if that is unknown.
	lifetime time.Duration
	// renewAt is the time of the next attempt to replace the token early, on the clock of bootTime.
	renewAt atomic.Int64
}

// claimRenewal reports whether the caller must replace the token now. If that fails, a later caller is asked.
func (t *loginToken) claimRenewal() bool {
	if t.lifetime == 0 {
		return false
	}
	now := bootTime()
	due := t.renewAt.Load()
	return int64(now) >= due && t.renewAt.CompareAndSwap(due, int64(now+t.lifetime/16))
}

func parseLoginToken(text string) (*loginToken, error) {
	text = strings.TrimPrefix(strings.TrimSpace(text), "Bearer ")
	if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, errors.New("the login token is empty, or has characters that no token has")
	}
	return &loginToken{text: text}, nil
}

// login replaces the client's token before it expires, or when the cluster refuses it. All calls that wait share one
// renewal.
type login struct {
	client           *Client
	token            atomic.Pointer[loginToken]
	isLoggingInEarly atomic.Bool

	mu     sync.Mutex
	latest *renewal
}

// renewal is one attempt to get a token. Its fields may be read when done is closed.
type renewal struct {
	done  chan struct{}
	err   *Error
	ended time.Time
}

func newLogin(c *Client) (*login, error) {
	if c.config.User == "" && c.config.LoginToken == "" && c.config.TokenFile == "" {
		return nil, nil
	}
	l := &login{client: c}
	l.token.Store(&loginToken{text: loginPending})
	if c.config.User == "" {
		token, err := l.givenToken()
		if err == nil {
			l.token.Store(token)
		} else if c.config.TokenFile == "" {
			// A file, in contrast, may still be written before the cluster asks for a token.
			return nil, err
		}
	}
	return l, nil
}

// current returns the token for a call. If the token is near its end, a login begins in the background.
func (l *login) current() *loginToken {
	if l == nil {
		return nil
	}
	token := l.token.Load()
	if token.claimRenewal() {
		l.logInEarly(token)
	}
	return token
}

// logInEarly replaces a token that is still valid, in the background. A busy member gets more time for that. So a call whose
// token is refused meanwhile must not wait for this login, and begins a renewal.
func (l *login) logInEarly(old *loginToken) {
	if !l.isLoggingInEarly.CompareAndSwap(false, true) {
		return
	}
	l.client.spawn(func() {
		defer l.isLoggingInEarly.Store(false)
		if token, err := l.logIn(backgroundExtraTime); err == nil {
			l.token.CompareAndSwap(old, token)
		}
	})
}

// renew returns when the refused token is replaced. It waits at most until the deadline, if there is one.
func (l *login) renew(ctx context.Context, refused *loginToken, deadline time.Time) *Error {
	r := l.startRenewal(refused)
	if r == nil {
		return nil
	}
	var timeout <-chan time.Time
	if !deadline.IsZero() {
		timeout = time.After(time.Until(deadline))
	}
	select {
	case <-r.done:
		return r.err
	case <-timeout:
		return newError(ErrNotProposed, "the login did not finish in time")
	case <-ctx.Done():
		return l.client.interruption(ctx, nil)
	}
}

// startRenewal returns the renewal to wait for, or nil if the token is already replaced.
func (l *login) startRenewal(refused *loginToken) *renewal {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token.Load() != refused {
		return nil
	}
	// Early logins would only repeat this one.
	refused.renewAt.Store(math.MaxInt64)
	if r := l.latest; r != nil {
		isRunning := r.ended.IsZero()
		wasRefused := r.err != nil && r.err.details != nil && !r.err.temporary()
		if isRunning || wasRefused && time.Since(r.ended) < refusedLoginPause {
			return r
		}
	}
	r := &renewal{done: make(chan struct{})}
	l.latest = r
	// The renewal has its own goroutine, because the caller that began it may give up before the others.
	started := l.client.spawn(func() {
		token, err := l.nextToken(refused)
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			l.token.Store(token)
		} else {
			err.loginFailed = true
		}
		r.err = err
		r.ended = time.Now()
		close(r.done)
	})
	if !started {
		r.err = closedError("the client")
		close(r.done)
	}
	return r
}

func (l *login) nextToken(refused *loginToken) (*loginToken, *Error) {
	if l.client.config.User != "" {
		return l.logIn(0)
	}
	denied := pb.ErrorCode_PERMISSION_DENIED.String()
	token, err := l.givenToken()
	if err != nil {
		return nil, rejection(denied, "%v", err)
	}
	if token.text == refused.text {
		return nil, rejection(denied, "the cluster does not accept the login token; get a new one")
	}
	return token, nil
}

func (l *login) givenToken() (*loginToken, error) {
	config := &l.client.config
	if config.TokenFile == "" {
		return parseLoginToken(config.LoginToken)
	}
	text, err := readSecret(config.TokenFile, "TokenFile (OARLOCK_TOKEN_FILE)")
	if err != nil {
		return nil, err
	}
	return parseLoginToken(text)
}

// backOffLogin pauses a login that a busy member has refused. Quick retries of a fleet would keep the member busy.
func (c *Client) backOffLogin(ctx context.Context, call *call, retries *retryState, err *Error) {
	if call.method == pb.Auth_Login_FullMethodName && err.hasCode(pb.ErrorCode_BUSY) {
		retries.busyPause = min(max(2*retries.busyPause, firstBusyPause), maxBusyPause)
		c.sleep(ctx, min(retries.busyPause/2+rand.N(retries.busyPause/2), time.Until(call.deadline)))
	}
}

// logIn exchanges the password for a token. extraTime is added to each attempt.
func (l *login) logIn(extraTime time.Duration) (*loginToken, *Error) {
	c := l.client
	request := &pb.LoginRequest{Name: c.config.User, Password: c.config.Password}
	if c.config.PasswordFile != "" {
		var err error
		if request.Password, err = readSecret(c.config.PasswordFile, "PasswordFile (OARLOCK_PASSWORD_FILE)"); err != nil {
			return nil, newError(ErrInvalid, "%v", err)
		}
	}
	response := new(pb.LoginResponse)
	var responseMetadata metadata.MD
	err := c.invoke(c.transportCtx, &call{
		method:    pb.Auth_Login_FullMethodName,
		request:   request,
		response:  response,
		deadline:  c.callDeadline(),
		control:   true,
		anonymous: true,
		closing:   true,
		extraTime: extraTime,

		responseMetadata: &responseMetadata,
	})
	if err != nil {
		return nil, err
	}
	if response.GetToken() == "" {
		// Authentication is off.
		return &loginToken{text: loginPending}, nil
	}

	lifetime := tokenLifetime(responseMetadata)
	token := &loginToken{text: response.GetToken(), lifetime: lifetime}
	// The moment is random, so that clients that have started together do not log in together again.
	token.renewAt.Store(int64(bootTime() + lifetime/2 + rand.N(lifetime/4+1)))
	return token, nil
}

// tokenLifetime returns the lifetime in the metadata of a login's response, or 0 if the member does not tell it.
func tokenLifetime(response metadata.MD) time.Duration {
	values := response.Get("oarlock-token-lifetime-ms")
	if len(values) == 0 {
		return 0
	}
	lifetimeMs, err := strconv.ParseUint(values[0], 10, 64)
	if err != nil {
		return 0
	}
	return time.Duration(min(lifetimeMs, uint64(maxTimeout.Milliseconds()))) * time.Millisecond
}
