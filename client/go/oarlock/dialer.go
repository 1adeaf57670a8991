package oarlock

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// nextAddressDelay is the time after which the next address of a host name is tried, too.
const nextAddressDelay = 300 * time.Millisecond

// proxyFor returns the proxy that gRPC uses for a member, with and without TLS, or nil.
func proxyFor(member *endpoint) *url.URL {
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: member.hostPort}})
	return proxy
}

// needsRotation reports whether the client itself chooses among the addresses of a host name. gRPC would always take the first
// that accepts connections, even if its member is frozen. A proxy resolves names by itself.
func needsRotation(member *endpoint) bool {
	_, err := netip.ParseAddrPort(member.hostPort)
	return err != nil && proxyFor(member) == nil
}

// dial connects to an address of the link's host name. All connections of a link go to the same address.
func (l *link) dial(ctx context.Context, hostPort string) (net.Conn, error) {
	if address := l.address.Load(); address != nil {
		return new(net.Dialer).DialContext(ctx, "tcp", *address)
	}
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}
	addresses, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	for i, ip := range addresses {
		addresses[i] = net.JoinHostPort(ip, port)
	}
	if failed := l.member.failedAddress.Load(); failed != nil {
		addresses = rotateAfter(addresses, *failed)
	}

	conn, err := dialFirst(ctx, addresses)
	if err == nil {
		address := conn.RemoteAddr().String()
		l.address.Store(&address)
	}
	return conn, err
}

// rotateAfter orders the addresses so that a failed one comes last, whatever the order of the DNS answer was.
func rotateAfter(addresses []string, failed string) []string {
	slices.Sort(addresses)
	next, isListed := slices.BinarySearch(addresses, failed)
	if isListed {
		next++
	}
	return slices.Concat(addresses[next:], addresses[:next])
}

// dialFirst returns the first connection that succeeds. It tries the next address when one has failed or is slow.
func dialFirst(ctx context.Context, addresses []string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connected := make(chan net.Conn)
	failed := make(chan error, len(addresses))
	dial := func(address string) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			failed <- err
			return
		}
		select {
		case connected <- conn:
		case <-ctx.Done():
			conn.Close()
		}
	}

	var firstError error
	for started, failures := 0, 0; failures < len(addresses); {
		var slow <-chan time.Time
		if started < len(addresses) {
			go dial(addresses[started])
			started++
			slow = time.After(nextAddressDelay)
		}
		select {
		case conn := <-connected:
			return conn, nil
		case err := <-failed:
			firstError = cmp.Or(firstError, err)
			failures++
		case <-slow:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, firstError
}
