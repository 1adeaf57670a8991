// Counts how the requests of a careless client have ended.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// requestOutcome is the way in which a request has ended.
type requestOutcome int

const (
	succeeded requestOutcome = iota
	// refused means that the server had no room or no time, and said so or closed the connection.
	refused
	cancelled
	// invalid covers all other errors. Repeating a cancelled write often causes one.
	invalid
)

var (
	errOverloaded = errors.New("overloaded")
	// overloadText matches refusals that have no code of their own, or arrive within a stream.
	overloadText = regexp.MustCompile(
		`(?i)too[ _]large|too many req|memory|busy|lagging|window_full|unavailable|timed[ _]out|deadline exceeded|"(grpc_)?code":\s*(4|8|14)\b`)
)

func outcomeOf(err error) requestOutcome {
	switch status.Code(err) {
	case codes.OK:
		return succeeded
	case codes.ResourceExhausted, codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.Canceled:
		return refused
	}
	var socketError *net.OpError
	isClosed := errors.As(err, &socketError) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	if isClosed || errors.Is(err, errOverloaded) || overloadText.MatchString(err.Error()) {
		return refused
	}
	return invalid
}

// outcomeTally has the number of requests with each outcome, and the first error of each.
type outcomeTally struct {
	open     atomic.Int64
	counts   [invalid + 1]atomic.Int64
	examples [invalid + 1]error
}

func (t *outcomeTally) add(ctx context.Context, err error) requestOutcome {
	outcome := cancelled
	deadline, hasDeadline := ctx.Deadline()
	hasGivenUp := ctx.Err() != nil || hasDeadline && time.Now().After(deadline)
	if err == nil || !hasGivenUp {
		outcome = outcomeOf(err)
	}
	if t.counts[outcome].Add(1) == 1 {
		t.examples[outcome] = err
	}
	return outcome
}

// verdict returns an error if the requests have tested nothing. Refusals are enough unless needsSuccess is true.
func (t *outcomeTally) verdict(needsSuccess bool) error {
	switch {
	case t.counts[succeeded].Load() > 0:
		return nil
	case t.counts[invalid].Load() > 0:
		return errors.New("the requests were invalid")
	case t.counts[refused].Load() == 0:
		return errors.New("no request was answered")
	case needsSuccess:
		return errors.New("all ordinary requests were refused")
	}
	return nil
}

func (t *outcomeTally) String() string {
	text := fmt.Sprintf("ok %d, refused %d, cancelled %d, invalid %d",
		t.counts[succeeded].Load(), t.counts[refused].Load(), t.counts[cancelled].Load(), t.counts[invalid].Load())
	for _, outcome := range []requestOutcome{invalid, refused} {
		if example := t.examples[outcome]; example != nil {
			return fmt.Sprintf("%s (%.140q)", text, status.Convert(example).Message())
		}
	}
	return text
}
