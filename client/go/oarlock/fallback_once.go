package oarlock

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	jobStatusPrefix   = "/oarlock/jobs/"
	defaultKeepMs     = 90 * 24 * 3600 * 1000
	problemLifetimeMs = 7 * 24 * 3600 * 1000
)

// runRecord is the value of a run's key, as "oarlock once" writes it. Times are the cluster's, in milliseconds since 1970.
type runRecord struct {
	State         string  `json:"state"`
	ExitCode      int     `json:"exit_code,omitempty"`
	Attempt       uint32  `json:"attempt"`
	By            string  `json:"by"`
	AtUnixMs      uint64  `json:"at_unix_ms"`
	ExpiresUnixMs *uint64 `json:"expires_unix_ms"`
}

// jobStatus is the value of a job's key, which "oarlock doctor" reads.
type jobStatus struct {
	Problem       string `json:"problem"`
	AtUnixMs      uint64 `json:"at_unix_ms"`
	DueUnixMs     uint64 `json:"due_unix_ms,omitempty"`
	ExpiresUnixMs uint64 `json:"expires_unix_ms,omitempty"`
}

// keyRunRecords is the runRecords of one attempt below level 6. It leaves the removal of expired records to the command line,
// and to the members of level 6.
type keyRunRecords struct {
	client *Client
	epoch  *clusterEpoch
	record runRecord
	// clockOffset is the cluster's time minus this machine's, in milliseconds.
	clockOffset int64
}

func (r *keyRunRecords) now() uint64 { return uint64(time.Now().UnixMilli() + r.clockOffset) }

func (r *keyRunRecords) begin(ctx context.Context, request *pb.BeginJobRequest) (*pb.BeginJobResponse, *Error) {
	run := request.GetRun()
	if run.GetToken() != 0 {
		if err := r.readLock(ctx, run); err != nil {
			return nil, err
		}
	}
	previous, err := r.readRecord(ctx, run)
	switch {
	case err != nil:
		return nil, err
	case previous.State == "done":
		return &pb.BeginJobResponse{Decision: pb.BeginJobResponse_DONE}, nil
	case run.GetToken() == 0:
		return &pb.BeginJobResponse{Decision: pb.BeginJobResponse_NOT_DONE}, nil
	case run.GetAttempts() != 0 && previous.Attempt >= run.GetAttempts():
		return &pb.BeginJobResponse{Decision: pb.BeginJobResponse_EXHAUSTED, Attempt: previous.Attempt}, nil
	}

	r.record.Attempt = previous.Attempt + 1
	if err := r.writeRecord(ctx, run, "started"); err != nil {
		return nil, err
	}
	if run.GetExpectEveryMs() != 0 {
		r.updateStatus(ctx, run, func(status jobStatus) *jobStatus { return &status })
	}
	return &pb.BeginJobResponse{Decision: pb.BeginJobResponse_RUN, Attempt: r.record.Attempt}, nil
}

func (r *keyRunRecords) end(ctx context.Context, request *pb.EndJobRequest) *Error {
	run := request.GetRun()
	state := strings.ToLower(request.GetResult().String())
	problem := "was interrupted"
	if request.GetResult() == pb.EndJobRequest_FAILED {
		r.record.ExitCode = 1
		problem = "has failed"
	}
	if err := r.writeRecord(ctx, run, state); err != nil {
		return err
	}

	r.updateStatus(ctx, run, func(status jobStatus) *jobStatus {
		switch {
		case request.GetResult() != pb.EndJobRequest_DONE:
			status.Problem = fmt.Sprintf("%s: attempt %d (by %s) %s", run.GetName(), r.record.Attempt, r.record.By, problem)
			return &status
		case run.GetExpectEveryMs() != 0:
			// Only a success moves the time at which the job is due.
			return new(jobStatus)
		}
		return nil
	})
	return nil
}

// readLock takes the runner's name and the cluster's time from the lock, which was granted a moment ago. A machine with a wrong
// clock must not take a record for expired.
func (r *keyRunRecords) readLock(ctx context.Context, run *pb.JobRun) *Error {
	request := &pb.DescribeObjectRequest{Name: []byte(runsPrefix + run.GetName()), Options: new(pb.ReadOptions)}
	response := new(pb.ObjectAnswer)
	describe := &call{method: pb.Locks_Describe_FullMethodName, request: request, response: response, read: request.Options, epoch: r.epoch}
	if err := r.client.invoke(ctx, describe); err != nil && err.details.GetObject().GetReason() != pb.ObjectRefusal_NOBODY_HOLDS {
		return err
	}
	for _, holder := range response.GetDescribed().GetHolders() {
		if holding := holder.GetState().GetHolding(); holding.GetToken() == run.GetToken() {
			r.record.By = string(holder.GetMetadata())
			r.clockOffset = int64(holding.GetGrantedUnixMs()) - time.Now().UnixMilli()
			return nil
		}
	}
	return rejection(codeFenced, "the lock of the run %q is lost", run.GetName())
}

// readKey continues through outages. The record is empty if the key is absent.
func (r *keyRunRecords) readKey(ctx context.Context, key string) (KeyValue, *Error) {
	for {
		change, err := r.client.readRecord(ctx, key)
		if err == nil || !err.temporary() {
			return change.record, err
		}
	}
}

// readRecord returns the zero record if the run has none, or if it has expired.
func (r *keyRunRecords) readRecord(ctx context.Context, run *pb.JobRun) (runRecord, *Error) {
	stored, err := r.readKey(ctx, runsPrefix+run.GetName())
	if err != nil || stored.ModRevision == 0 {
		return runRecord{}, err
	}
	var record runRecord
	if json.Unmarshal(stored.Value, &record) != nil || record.State == "" {
		return runRecord{}, rejection(pb.ErrorCode_BAD_VALUE.String(), "the key %q is not the record of a run; to run the job, delete it", stored.Key)
	}
	if record.ExpiresUnixMs != nil && *record.ExpiresUnixMs <= r.now() {
		return runRecord{}, nil
	}
	return record, nil
}

func (r *keyRunRecords) writeRecord(ctx context.Context, run *pb.JobRun, state string) *Error {
	r.record.State = state
	r.record.AtUnixMs = r.now()
	expires := r.record.AtUnixMs + cmp.Or(run.GetKeepMs(), defaultKeepMs)
	r.record.ExpiresUnixMs = &expires
	value, _ := json.Marshal(r.record) // It has only text and numbers.

	key := runsPrefix + run.GetName()
	options := &pb.WriteOptions{Guards: []*pb.Guard{{Token: run.GetToken(), Scope: &pb.Guard_Lock{Lock: []byte(key)}}}}
	request := &pb.TxnRequest{Txn: Txn{Then: []Op{OpPut(key, value)}}.encode(), Options: options}
	return r.client.writeUntilSettled(ctx, pb.Kv_Txn_FullMethodName, request, options, new(pb.TxnResponse))
}

// updateStatus changes the job's status, or deletes it if change returns nil. A failure does not change the result of the run.
func (r *keyRunRecords) updateStatus(ctx context.Context, run *pb.JobRun, change func(jobStatus) *jobStatus) {
	ctx, cancel := context.WithTimeout(ctx, r.client.config.Timeout)
	defer cancel()
	key := jobStatusPrefix + run.GetName()[:strings.LastIndex(run.GetName(), "/")]

	// Runs of one job may end at the same time, in several processes.
	for {
		isWritten, err := r.tryStatusUpdate(ctx, key, run.GetExpectEveryMs(), change)
		// A user without this permission has not asked for monitoring.
		if err != nil && (run.GetExpectEveryMs() != 0 || !err.hasCode(pb.ErrorCode_PERMISSION_DENIED)) {
			r.client.log().Warn("oarlock: cannot write the status of a job, so doctor does not know of this run", "key", key, "error", err.Message)
		}
		if err != nil || isWritten {
			return
		}
	}
}

func (r *keyRunRecords) tryStatusUpdate(ctx context.Context, key string, expectEveryMs uint64, change func(jobStatus) *jobStatus) (bool, *Error) {
	stored, err := r.readKey(ctx, key)
	if err != nil {
		return false, err
	}
	var before jobStatus
	_ = json.Unmarshal(stored.Value, &before) // A missing or damaged status is an empty one.
	status := change(before)
	if status == nil && stored.ModRevision == 0 {
		return true, nil
	}

	write := OpDelete(key)
	if status != nil {
		status.AtUnixMs = r.now()
		status.ExpiresUnixMs = 0
		if status.DueUnixMs == 0 && expectEveryMs != 0 {
			status.DueUnixMs = status.AtUnixMs + expectEveryMs
		} else if status.DueUnixMs == 0 {
			status.ExpiresUnixMs = status.AtUnixMs + problemLifetimeMs
		}
		value, _ := json.Marshal(status)
		write = OpPut(key, value)
	}
	txn := Txn{If: []Condition{ModRevisionIs(key, Equal, stored.ModRevision)}, Then: []Op{write}}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	err = r.client.write(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response)
	return response.GetResult().GetSucceeded(), err
}
