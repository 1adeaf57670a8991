package oarlock

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// The kinds of errors. Every [Error] matches one of them. A call that did not happen because the context of a hold had ended
// matches both ErrNotProposed and ErrNotHeld.
var (
	// ErrNotProposed means that the operation did not happen and will not. It is safe to repeat.
	ErrNotProposed = errors.New("oarlock: the operation did not happen")
	// ErrRejected means that the cluster rejected the operation, and will do so again unless its state changes.
	ErrRejected = errors.New("oarlock: the operation was rejected")
	// ErrUnknown means that the operation may have happened, or may still happen.
	ErrUnknown = errors.New("oarlock: the operation may have happened")
	// ErrInvalid means that the request or the configuration is wrong, or that the client is closed.
	ErrInvalid = errors.New("oarlock: invalid request")
	// ErrNotHeld means that a lock, lead or shard is lost or may be lost. Stop the work that it protects.
	ErrNotHeld = errors.New("oarlock: not held")
)

// Common rejections. An error that matches one of them also matches [ErrRejected].
var (
	// ErrFenced means that the guard of a write is no longer current.
	ErrFenced = errors.New("oarlock: the fencing token is not current")
	// ErrTaken means that a lock was not granted within the time of [WithWait].
	ErrTaken = errors.New("oarlock: the lock is taken")
	// ErrCompacted means that the cluster no longer has the changes that a watch needs.
	ErrCompacted = errors.New("oarlock: the revision is compacted")
	// ErrNotFound means that a key does not exist.
	ErrNotFound = errors.New("oarlock: key not found")
	// ErrExhausted means that a run of [Client.Once] has not succeeded, and has no attempt left.
	ErrExhausted = errors.New("oarlock: no attempt is left")
)

// ErrClosed matches the error of a call that Close has interrupted, or that was made after Close.
var ErrClosed = errors.New("oarlock: closed")

// ErrWrongCluster means that the client has reached only members of another cluster than its own, or cannot tell which of several
// is meant. An error that matches it also matches [ErrNotProposed].
var ErrWrongCluster = errors.New("oarlock: wrong cluster")

// The values of [Error].Cause: the reasons why a hold has ended.
const (
	CauseReleased    = "released"    // The program released it, or handed the shard over.
	CauseExpired     = "expired"     // The session timed out, or another site took over.
	CauseClosed      = "closed"      // The client or its session was closed, or the instance left the pool.
	CauseRevoked     = "revoked"     // An operator took the lock away.
	CauseForced      = "forced"      // An operator took the shard away, or deleted the pool.
	CausePreempted   = "preempted"   // A candidate with a higher priority took the lead.
	CauseHandedOff   = "handed_off"  // The lead was handed to another candidate.
	CauseUnconfirmed = "unconfirmed" // The cluster did not confirm the session in time. It may still be alive.
	CauseUnobserved  = "unobserved"  // It was gone after an interruption, and the reason is not known.
)

const (
	codeFenced    = "FENCED"
	codeTaken     = "TAKEN"
	codeCompacted = "COMPACTED"
	codeNotFound  = "KEY_NOT_FOUND"
	codeExhausted = "EXHAUSTED"

	codeWrongCluster = "WRONG_CLUSTER"
)

// Beginnings of a member's message that name the cause of UNAVAILABLE.
const (
	pausedPrefix       = "paused for "
	wrongClusterPrefix = "wrong cluster: "
)

// Error describes a failed call or a lost hold.
type Error struct {
	// Kind is [ErrNotProposed], [ErrRejected], [ErrUnknown], [ErrInvalid] or [ErrNotHeld].
	Kind error
	// Code is the name of an [pb.ErrorCode], such as "FENCED", or "WRONG_CLUSTER". For locks and pools it is the name of
	// the reason, such as "TAKEN" or "POOL_NOT_FOUND". It is empty if the error does not come from the cluster.
	Code string
	// Cause is the reason for [ErrNotHeld], such as [CauseExpired].
	Cause string
	// Message describes the error for people.
	Message string
	// OldestRevision is the oldest revision that can still be read, for [ErrCompacted].
	OldestRevision uint64

	details     *pb.Error // nil unless a member has sent the error
	interrupted error     // the error of a context, or ErrClosed
	previous    *Error    // the call's latest failure before it was interrupted
	loginFailed bool      // the client could not get a login token
	unreachable bool      // the client could not connect
	newEpoch    bool      // the request was not sent, because it is meant for the cluster before a recovery or a replacement
	oldRelease  bool      // the member does not know the call
}

// Error returns the message.
func (e *Error) Error() string { return "oarlock: " + e.Message }

// Unwrap returns the error of the context that has interrupted the call, [ErrClosed], or nil.
func (e *Error) Unwrap() error { return e.interrupted }

// Is reports whether target is the kind of the error, or the rejection that its code stands for.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrNotHeld:
		return e.Kind == ErrNotHeld || e.Cause != ""
	case ErrFenced:
		return e.Code == codeFenced
	case ErrTaken:
		return e.Code == codeTaken
	case ErrCompacted:
		return e.Code == codeCompacted
	case ErrWrongCluster:
		return e.isWrongCluster()
	case ErrExhausted:
		return e.Code == codeExhausted
	case ErrNotFound:
		return e.Code == codeNotFound
	}
	return target == e.Kind
}

// temporary reports whether the same request may succeed a moment later, at this member or another.
func (e *Error) temporary() bool {
	if e.interrupted != nil || e.hasCode(pb.ErrorCode_NO_SPACE) {
		return false
	}
	return e.Kind == ErrNotProposed || e.Kind == ErrUnknown
}

// stored reports whether the cluster keeps the error as the outcome of a write, so that all its copies get it. Some
// permissions are checked before the idempotency key is looked up.
func (e *Error) stored() bool {
	return e.Kind == ErrRejected && e.details != nil && !e.hasCode(pb.ErrorCode_PERMISSION_DENIED)
}

// isInvalidArgument reports whether the request itself is wrong, so that no change of the cluster or the credentials helps.
func (e *Error) isInvalidArgument() bool {
	if e.loginFailed || e.hasCode(pb.ErrorCode_PERMISSION_DENIED) {
		return false
	}
	if reason := e.details.GetObject().GetReason(); reason != pb.ObjectRefusal_REASON_UNSPECIFIED {
		return reason == pb.ObjectRefusal_BAD_REQUEST
	}
	return e.Kind == ErrInvalid || e.hasCode(pb.ErrorCode_INVALID_ARGUMENT) || e.hasCode(pb.ErrorCode_TOO_LARGE)
}

func (e *Error) hasCode(code pb.ErrorCode) bool { return e.details.GetCode() == code }

func (e *Error) isWrongCluster() bool { return e.Code == codeWrongCluster }

func (e *Error) deadlinePassed() bool { return e.details.GetLogTimeMs() != 0 }

// paused reports whether the pause after a failover or a recovery is the reason. Every member would refuse the request.
func (e *Error) paused() bool {
	return e.hasCause(pausedPrefix) || e.hasOldMessage("are paused after a failover")
}

// hasCause reports whether a member is unavailable for the cause that this beginning of its message names.
func (e *Error) hasCause(prefix string) bool {
	return e.hasCode(pb.ErrorCode_UNAVAILABLE) && strings.HasPrefix(e.details.GetMessage(), prefix)
}

// hasOldMessage recognizes a refusal of the pause by a member of release 0.4.0, which marks it only by its words. Later releases
// also name a recovery.
func (e *Error) hasOldMessage(words string) bool {
	return e.hasCode(pb.ErrorCode_UNAVAILABLE) && strings.Contains(e.Message, words) && !strings.Contains(e.Message, "recovery")
}

// orNil converts to the interface without turning a nil pointer into an error.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

func newError(kind error, format string, args ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, args...)}
}

func rejection(code, format string, args ...any) *Error {
	return &Error{Kind: ErrRejected, Code: code, Message: fmt.Sprintf(format, args...)}
}

func wrongCluster(format string, args ...any) *Error {
	return &Error{Kind: ErrNotProposed, Code: codeWrongCluster, Message: fmt.Sprintf(format, args...)}
}

// newEpochError returns the error for a request whose revisions or session mean nothing to the client's cluster any more.
func newEpochError() *Error {
	return &Error{Kind: ErrRejected, Code: codeCompacted, Message: "the cluster was recovered or replaced; read its keys again", newEpoch: true}
}

// causeExplanations has the words for the causes whose names do not explain them.
var causeExplanations = map[string]string{
	CauseExpired:     " (the session has ended)",
	CauseUnconfirmed: " (the cluster has not confirmed the session in time)",
	CauseUnobserved:  " (it ended while the client could not follow it)",
}

func notHeld(subject, cause string) *Error {
	return &Error{Kind: ErrNotHeld, Cause: cause, Message: subject + " is not held: " + cause + causeExplanations[cause]}
}

func closedError(subject string) *Error {
	return &Error{Kind: ErrInvalid, Message: subject + " is closed", interrupted: ErrClosed}
}

// asUnknown returns the error for a write that may have happened, although its last attempt failed with e.
func (e *Error) asUnknown() *Error {
	if e.Kind == ErrUnknown {
		return e
	}
	message := "the write may have happened, because an attempt got no outcome; after that: " + e.Message
	return &Error{Kind: ErrUnknown, Message: message, interrupted: e.interrupted, previous: e.previous}
}

// continuing returns the error for a write that the client repeats in the background, of which it cannot promise that it will
// not happen. e may be nil.
func (e *Error) continuing() *Error {
	if e == nil || e.Kind != ErrNotProposed {
		return e
	}
	return &Error{Kind: ErrUnknown, Code: e.Code, Message: "the client keeps trying; so far: " + e.Message, interrupted: e.interrupted}
}

// errorFromDetails converts an error that a member has sent.
func errorFromDetails(details *pb.Error) *Error {
	err := &Error{
		Kind:           ErrUnknown,
		Code:           details.GetCode().String(),
		Message:        details.GetMessage(),
		OldestRevision: details.GetOldestRevision(),
		details:        details,
	}
	if reason := details.GetObject().GetReason(); reason != pb.ObjectRefusal_REASON_UNSPECIFIED {
		err.Code = reason.String()
	}
	if reason := details.GetPool().GetReason(); reason != pb.PoolRefusal_REASON_UNSPECIFIED {
		err.Code = reason.String()
	}
	if err.hasCause(wrongClusterPrefix) {
		err.Code = codeWrongCluster
	}
	if _, rest, found := strings.Cut(err.Message, " ms: "); found && err.hasCause(pausedPrefix) {
		// Without the changing number, repeated refusals are equal.
		err.Message = rest
	}
	switch details.GetCertainty() {
	case pb.Certainty_REJECTED:
		err.Kind = ErrRejected
	case pb.Certainty_NOT_PROPOSED:
		switch details.GetCode() {
		case pb.ErrorCode_INVALID_ARGUMENT, pb.ErrorCode_TOO_LARGE, pb.ErrorCode_UNIMPLEMENTED, pb.ErrorCode_PERMISSION_DENIED:
			// Every member would refuse this request.
			err.Kind = ErrInvalid
		default:
			err.Kind = ErrNotProposed
		}
	}
	return err
}

// errorFromStatus converts the error of a gRPC call that may have reached the member. Without details from the member,
// the outcome is unknown unless the transport has refused the request.
func errorFromStatus(err error, trailer metadata.MD, member *endpoint) *Error {
	if encoded := trailer.Get("oarlock-error-bin"); len(encoded) > 0 {
		details := new(pb.Error)
		if proto.Unmarshal([]byte(encoded[0]), details) == nil {
			return errorFromDetails(details)
		}
	}
	state := status.Convert(err)
	switch state.Code() {
	case codes.PermissionDenied, codes.Unauthenticated:
		return rejection(pb.ErrorCode_PERMISSION_DENIED.String(), "%s", state.Message())
	case codes.InvalidArgument:
		return newError(ErrInvalid, "%s", state.Message())
	case codes.OutOfRange:
		return newError(ErrInvalid, "the request is too large for the member's --max-request-bytes (%s)", state.Message())
	case codes.Unimplemented:
		message := member.String() + " does not know this call; this client needs Oarlock 0.4 or later"
		return &Error{Kind: ErrNotProposed, Message: message, oldRelease: true}
	}
	return newError(ErrUnknown, "no answer from %s: %s", member, state.Message())
}

func connectError(err error, member *endpoint) *Error {
	reason := status.Convert(err).Message()
	// gRPC has only words for a port that accepts the connection, and then does not speak its protocol.
	isOtherProtocol := strings.Contains(reason, "server preface") || strings.Contains(reason, "waiting for connections")
	switch {
	case strings.HasSuffix(member.hostPort, ":80"), strings.HasSuffix(member.hostPort, ":443"), strings.Contains(reason, "ALPN"):
		reason += "; is that the client port, which is 2379 by default?"
	case !member.secure && isOtherProtocol:
		reason += "; if the member uses TLS, set CAFile and leave out http://"
	case member.secure && (strings.Contains(reason, "broken pipe") || strings.Contains(reason, "connection reset")):
		// With TLS 1.3, the member judges the certificate after the client has finished its handshake.
		reason += "; the member may have refused the client certificate, or require one"
	}
	reason += proxyAdvice(member)
	return &Error{Kind: ErrNotProposed, Message: fmt.Sprintf("cannot connect to %s: %s", member, reason), unreachable: true}
}

// proxyAdvice returns the end of a message if one of the members is reached through a proxy, and otherwise nothing.
func proxyAdvice(members ...*endpoint) string {
	for _, member := range members {
		if proxy := proxyFor(member); proxy != nil {
			return "; HTTPS_PROXY names " + proxy.Host + ", so add the members to NO_PROXY to connect directly"
		}
	}
	return ""
}
