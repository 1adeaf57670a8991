package oarlock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// savedStartTimeout is the wait for the cluster before a service begins with its saved list.
	savedStartTimeout = time.Second
	// savePause is the least time between two saves, and saveInterval the longest, which keeps the file's age right.
	savePause    = time.Second
	saveInterval = time.Minute
)

// savedService is the content of the file of [Client.ResolveSaved]. The client for Rust has the same format.
type savedService struct {
	Service  string `json:"service"`
	Revision uint64 `json:"revision"`
	// CurrentUnixMs is the time at which the list was known to be current.
	CurrentUnixMs int64                      `json:"current_unix_ms"`
	Instances     map[string]json.RawMessage `json:"instances"`
}

// ResolveSaved is like [Client.Resolve], but also keeps the instances in a file, so that the program can start during an outage.
// If the file exists and the cluster does not answer within a second, the service begins with the file's content and its Age.
// While no instance is usable, the file has those of [Service.Expired].
//
// A file that is damaged, or belongs to another service, is [ErrInvalid]. A failure to write it is logged.
func (c *Client) ResolveSaved(ctx context.Context, service, path string) (*Service, error) {
	s, prefix, err := newService(service)
	if err != nil {
		return nil, err
	}
	saved, err := loadSavedService(path, service)
	if err != nil {
		return nil, err
	}

	defer c.readiness.awaitView()()
	limited := ctx
	if saved != nil {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, savedStartTimeout)
		defer cancel()
	}
	epoch, failure := s.load(limited, c, prefix)
	switch {
	case failure == nil:
		s.save(c, service, path)
	case saved == nil || failure.Kind != ErrNotProposed || ctx.Err() != nil:
		return nil, failure
	default:
		c.log().Warn("oarlock: a service begins with its saved list", "service", service, "error", failure.Message)
		s.restore(saved, prefix)
	}

	s.start(c, "service", service, func(ctx context.Context) *Error {
		ctx, stop := context.WithCancel(ctx)
		var saver sync.WaitGroup
		saver.Go(func() { s.keepSaving(ctx, service, path) })
		defer saver.Wait()
		defer stop()
		return s.follow(ctx, prefix, epoch)
	})
	return s, nil
}

// loadSavedService returns nil if the file does not exist.
func loadSavedService(path, service string) (*savedService, error) {
	if path == "" {
		return nil, newError(ErrInvalid, "the saved list needs a path")
	}
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	saved := new(savedService)
	if err := cmp.Or(err, json.Unmarshal(content, saved)); err != nil {
		return nil, newError(ErrInvalid, "cannot resolve %s from %s: %v", service, path, err)
	}
	if saved.Service != service {
		return nil, newError(ErrInvalid, "cannot resolve %s from %s, which is of the service %q", service, path, saved.Service)
	}
	return saved, nil
}

func (s *Service) restore(saved *savedService, prefix string) {
	entries := map[string]Instance{}
	for name, record := range saved.Instances {
		s.store(entries, KeyValue{Key: prefix + name, Value: record})
	}
	s.replace(entries, saved.Revision)
	age := min(max(time.Since(time.UnixMilli(saved.CurrentUnixMs)), 0), maxTimeout)
	s.confirmed.Store(int64(bootTime() - age))
}

// keepSaving saves the list after changes, and once more when the context ends.
func (s *Service) keepSaving(ctx context.Context, service, path string) {
	for ctx.Err() == nil {
		s.client.sleep(ctx, savePause)
		changed := s.Changed()
		s.save(s.client, service, path)
		select {
		case <-changed:
		case <-time.After(saveInterval):
		case <-ctx.Done():
		}
	}
	s.save(s.client, service, path)
}

func (s *Service) save(c *Client, service, path string) {
	saved := savedService{Service: service, Instances: map[string]json.RawMessage{}}
	s.mu.RLock()
	saved.Revision = s.revision
	saved.CurrentUnixMs = time.Now().Add(-s.Age()).UnixMilli()
	for _, instance := range s.entries {
		// Encoding cannot fail for records that were decoded.
		saved.Instances[instance.Name], _ = json.Marshal(instance)
	}
	if !s.hasUsableLocked() {
		// A program that starts during an outage is better off with instances that may only have been cut off.
		for _, instance := range s.expired {
			saved.Instances[instance.Name], _ = json.Marshal(instance.Instance)
		}
	}
	s.mu.RUnlock()

	content, _ := json.Marshal(saved)
	if err := replaceFile(path, content); err != nil && c.retryLog.add(path) {
		c.log().Warn("oarlock: cannot save the list of a service", "service", service, "error", err)
	}
}

// replaceFile writes a file so that a crash leaves either the old or the new content.
func replaceFile(path string, content []byte) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(content)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
