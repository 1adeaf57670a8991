package main

import (
	"iter"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
)

// A history is everything that the clients of one run have sent and received.
type history struct {
	clients             []report.ClientReport
	oneEventPerRevision bool
}

// An operation is a request with its response. The contents of both are shared with the history.
type operation struct {
	request  model.EtcdRequest
	response model.MaybeEtcdResponse
	recorded porcupine.Operation
}

func newOperation(recorded porcupine.Operation) operation {
	return operation{recorded.Input.(model.EtcdRequest), recorded.Output.(model.MaybeEtcdResponse), recorded}
}

func (h history) operations() iter.Seq[operation] {
	return func(yield func(operation) bool) {
		for _, client := range h.clients {
			for _, recorded := range client.KeyValue {
				if !yield(newOperation(recorded)) {
					return
				}
			}
		}
	}
}

func (h history) watchResponses() iter.Seq[*model.WatchResponse] {
	return func(yield func(*model.WatchResponse) bool) {
		for _, client := range h.clients {
			for _, watch := range client.Watch {
				for i := range watch.Responses {
					if !yield(&watch.Responses[i]) {
						return
					}
				}
			}
		}
	}
}

// save writes the history in the format of etcd's reports, which report.LoadClientReports reads.
func (h history) save(dir string) error {
	files, err := report.NewTestReport(zap.NewNop(), dir, nil, &report.TrafficDetail{ExpectUniqueRevision: h.oneEventPerRevision})
	if err != nil {
		return err
	}
	files.SetClientReports(h.clients)
	return files.SaveEtcdData()
}

// failed reports whether the client got an error or no answer. The request may still have been executed.
func (o operation) failed() bool {
	return o.response.Error != ""
}

func (o operation) hasReadKeys() bool {
	return o.response.Range != nil && len(o.response.Range.KVs) > 0
}

func (o operation) isCurrentRead() bool {
	return o.hasReadKeys() && o.request.Range.Revision == 0
}

// isOldRead reports whether the operation has read keys at an earlier revision than the current one.
func (o operation) isOldRead() bool {
	return o.hasReadKeys() && o.request.Range.Revision > 0 && o.request.Range.Revision < o.response.Revision
}

// isAcknowledgedChange reports whether the response proves that this operation has made the response's revision.
// etcd's model records puts and deletes as transactions.
func (o operation) isAcknowledgedChange() bool {
	if o.response.Txn == nil {
		return false
	}
	branch := o.request.Txn.OperationsOnSuccess
	if o.response.Txn.Failure {
		branch = o.request.Txn.OperationsOnFailure
	}
	for i, step := range branch {
		if step.Type == model.PutOperation || o.response.Txn.Results[i].Deleted > 0 {
			return true
		}
	}
	return false
}
