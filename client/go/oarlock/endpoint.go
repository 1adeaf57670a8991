package oarlock

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode"
)

// endpointAddress identifies the client port of a member.
type endpointAddress struct {
	hostPort string
	secure   bool
}

func (a endpointAddress) String() string {
	if a.secure {
		return "https://" + a.hostPort
	}
	return "http://" + a.hostPort
}

// endpoint is an address with the client's knowledge of it. The mutex of the memberSet protects what changes.
type endpoint struct {
	endpointAddress
	isGiven bool // it is from the settings, and not discovered
	// failedAddress is the address of the host name at which the latest failure was.
	failedAddress atomic.Pointer[string]
	// warning is the logged reason for skipping the member. The mutex of the connector protects it.
	warning string

	site string // empty if it is not known
	// failure is the number of the client's latest failure at this member, and zero if there was none. failureAfterSuccess is
	// that of the latest one before which the member had answered well.
	failure             uint64
	failureAfterSuccess uint64
	remote              bool // the member belongs to another site
}

// avoidAddressOf makes the next link begin with another address of the host name. l may be nil.
func (e *endpoint) avoidAddressOf(l *link) {
	if l != nil && l.address.Load() != nil {
		e.failedAddress.Store(l.address.Load())
	}
}

func splitEndpoints(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// parseEndpoints returns the addresses in the texts, without duplicates. A text may be a whole list.
func parseEndpoints(texts []string, defaultScheme string) ([]endpointAddress, error) {
	list := strings.Join(texts, ",")
	// This comes before the list is split, because other messages quote their endpoint, and a password may have a comma.
	if strings.ContainsAny(list, "@?") {
		return nil, errors.New("an endpoint contains a user or a query; use User and Password, or LoginToken, to log in")
	}
	var addresses []endpointAddress
	for _, text := range splitEndpoints(list) {
		address, err := parseEndpoint(text, defaultScheme)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return nil, fmt.Errorf("the endpoints %q contain no address", texts)
	}
	return addresses, nil
}

func parseEndpoint(text, defaultScheme string) (endpointAddress, error) {
	invalid := func(reason string) (endpointAddress, error) {
		return endpointAddress{}, fmt.Errorf("the endpoint %q %s", text, reason)
	}
	withScheme := text
	if !strings.Contains(text, "://") {
		withScheme = defaultScheme + "://" + text
	}
	parsed, err := url.Parse(withScheme)
	switch {
	case err != nil || parsed.Hostname() == "":
		return invalid("is not an address such as 127.0.0.1:2379 or https://[::1]:2379")
	case parsed.Scheme != "http" && parsed.Scheme != "https":
		return invalid("must begin with http:// or https://")
	case strings.Trim(parsed.Path, "/") != "" || parsed.RawQuery != "":
		return invalid("must not have a path")
	case strings.Contains(parsed.Hostname(), ":") && !strings.HasPrefix(parsed.Host, "["):
		return invalid("needs brackets around an IPv6 address, as in [::1]:2379")
	}
	port := parsed.Port()
	if port == "" && withScheme != text {
		return invalid("needs a port; the client port of a member is 2379 by default")
	}
	if port == "" {
		// As in every URL, and as the command line reads it.
		port = map[string]string{"http": "80", "https": "443"}[parsed.Scheme]
	}
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return invalid("needs a port from 1 to 65535")
	}
	return endpointAddress{hostPort: net.JoinHostPort(parsed.Hostname(), port), secure: parsed.Scheme == "https"}, nil
}
