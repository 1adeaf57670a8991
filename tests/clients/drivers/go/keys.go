package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

func (d *driver) readKeys(ctx context.Context, r *request) (object, error) {
	if r.Call == "range" {
		records, _, err := d.client.Range(ctx, string(r.Prefix))
		return describeRecords(records), err
	}
	record, err := d.client.Get(ctx, string(r.Key))
	if errors.Is(err, oarlock.ErrNotFound) {
		return object{"value": nil}, nil
	}
	return object{"value": text(record.Value)}, err
}

func describeRecords(records []oarlock.KeyValue) object {
	pairs := [][2]text{}
	for _, record := range records {
		pairs = append(pairs, [2]text{text(record.Key), text(record.Value)})
	}
	return object{"records": pairs}
}

func (d *driver) writeKeys(ctx context.Context, r *request) (object, error) {
	options := []oarlock.WriteOption{oarlock.WithIdempotencyKey(r.IdempotencyKey)}
	if r.Covered {
		options = append(options, oarlock.WithCovered())
	}
	if r.Guard != "" {
		hold, err := find[oarlock.Hold](d, r.Guard)
		if err != nil {
			return nil, err
		}
		options = append(options, oarlock.WithGuard(hold))
	}
	key := string(r.Key)
	switch r.Call {
	case "put":
		revision, err := d.client.Put(ctx, key, []byte(r.Value), options...)
		return object{"revision": revision}, err
	case "delete":
		_, err := d.client.Delete(ctx, key, options...)
		return nil, err
	case "add":
		sum, err := d.client.Add(ctx, key, r.Delta, options...)
		return object{"value": sum}, err
	case "cas":
		var expected []byte
		if r.Expected != nil {
			expected = []byte(*r.Expected)
		}
		swapped, err := d.client.CompareAndSwap(ctx, key, expected, []byte(r.Value), options...)
		return object{"succeeded": swapped}, err
	}
	txn := oarlock.Txn{Then: puts(r.Then), Else: puts(r.Otherwise)}
	for _, pair := range r.When {
		txn.If = append(txn.If, oarlock.ValueIs(string(pair[0]), oarlock.Equal, []byte(pair[1])))
	}
	result, err := d.client.Txn(ctx, txn, options...)
	return object{"succeeded": result.Succeeded}, err
}

func puts(pairs [][2]text) []oarlock.Op {
	var ops []oarlock.Op
	for _, pair := range pairs {
		ops = append(ops, oarlock.OpPut(string(pair[0]), []byte(pair[1])))
	}
	return ops
}

// stream is an iterator that runs only during the call "next".
type stream struct {
	next   func() (object, error, bool)
	cancel context.CancelFunc
}

func newStream[T any](items iter.Seq2[T, error], describe func(T) object, cancel context.CancelFunc) stream {
	next, _ := iter.Pull2(func(yield func(object, error) bool) {
		for item, err := range items {
			if !yield(describe(item), err) {
				return
			}
		}
	})
	return stream{next, cancel}
}

func (d *driver) openStream(r *request) stream {
	ctx, cancel := context.WithCancel(context.Background())
	if r.Call == "observe" {
		return newStream(d.client.Observe(ctx, r.Name), describeLeader, cancel)
	}
	var options []oarlock.WatchOption
	if r.After != nil {
		options = append(options, oarlock.WithAfter(*r.After))
	}
	return newStream(d.client.Watch(ctx, string(r.Prefix), options...), describeEvents, cancel)
}

func (d *driver) next(ctx context.Context, r *request) (object, error) {
	s, err := find[stream](d, r.Stream)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, s.cancel)()
	item, err, ok := s.next()
	if !ok {
		return nil, errors.New("the stream has ended")
	}
	return item, err
}

func describeEvents(events []oarlock.Event) object {
	var revision uint64
	var pairs [][2]any
	for _, event := range events {
		revision = event.ModRevision
		pair := [2]any{text(event.Key), nil}
		if event.Type == oarlock.EventPut {
			pair[1] = text(event.Value)
		}
		pairs = append(pairs, pair)
	}
	return object{"revision": revision, "events": pairs}
}

func (d *driver) readView(r *request) (object, error) {
	switch view, _ := d.named.Load(r.View); view := view.(type) {
	case *oarlock.Cache:
		return describeRecords(view.All()), view.Err()
	case *oarlock.Service:
		addresses := []string{}
		for _, instance := range view.Instances() {
			addresses = append(addresses, instance.HostPort())
		}
		slices.Sort(addresses)
		return object{"instances": addresses}, view.Err()
	case *oarlock.Routes:
		if owner, ok := view.Owner(r.Shard); ok {
			return object{"owner": owner.Instance}, view.Err()
		}
		return object{"owner": nil}, view.Err()
	}
	return nil, fmt.Errorf("%q is not a view", r.View)
}
