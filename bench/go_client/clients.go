package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// A client is either library, with all endpoints and its default settings.
type client interface {
	put(ctx context.Context, key string, value []byte) error
	// lock waits for the lock. Only one goroutine of a client calls it.
	lock(ctx context.Context, name string) (release func() error, err error)
	close() error
}

type oarlockClient struct{ client *oarlock.Client }

func connectOarlock(endpoints []string) (client, error) {
	c, err := oarlock.NewClient(oarlock.Config{Endpoints: endpoints})
	return oarlockClient{c}, err
}

func (c oarlockClient) put(ctx context.Context, key string, value []byte) error {
	_, err := c.client.Put(ctx, key, value)
	return err
}

func (c oarlockClient) lock(ctx context.Context, name string) (func() error, error) {
	lock, err := c.client.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	return lock.Release, nil
}

func (c oarlockClient) close() error { return c.client.Close() }

type etcdClient struct {
	client *clientv3.Client
	// session is opened for the first lock, as Oarlock's client does.
	session *concurrency.Session
}

func connectEtcd(endpoints []string) (client, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	return &etcdClient{client: c}, err
}

func (c *etcdClient) put(ctx context.Context, key string, value []byte) error {
	_, err := c.client.Put(ctx, key, string(value))
	return err
}

func (c *etcdClient) lock(ctx context.Context, name string) (func() error, error) {
	if c.session == nil {
		session, err := concurrency.NewSession(c.client)
		if err != nil {
			return nil, err
		}
		c.session = session
	}
	mutex := concurrency.NewMutex(c.session, name)
	return func() error { return mutex.Unlock(ctx) }, mutex.Lock(ctx)
}

func (c *etcdClient) close() error {
	if c.session != nil {
		if err := c.session.Close(); err != nil {
			return err
		}
	}
	return c.client.Close()
}
