package oarlock

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const (
	registryPrefix = "/oarlock/services/"
	defaultWeight  = 100

	maxRecordItems = 64
	maxWordBytes   = 63
	maxTextBytes   = 1024
	maxHostBytes   = 253
)

var (
	registryName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	hostName     = regexp.MustCompile(`^(\w([\w-]{0,61}\w)?\.)*\w([\w-]{0,61}\w)?\.?$`)
	// numericEnd matches a malformed IPv4 address.
	numericEnd = regexp.MustCompile(`(^|\.)\d+\.?$`)
)

// Health is the health of an instance. An instance that is not alive has no record at all.
type Health string

// The states of health.
const (
	HealthPassing  Health = "passing"  // The instance works.
	HealthWarning  Health = "warning"  // It has a problem, but can be used.
	HealthDraining Health = "draining" // It finishes its work, and takes no new work.
	HealthCritical Health = "critical" // It must not be used.
)

// Usable reports whether an instance with this health may get new work.
func (h Health) Usable() bool { return h == HealthPassing || h == HealthWarning }

// Instance is the record of one instance of a service. All clients, and the cluster's DNS and HTTP interfaces, read the same
// records.
type Instance struct {
	Name string `json:"-"`
	// Address is an IP address or a host name, without a port.
	Address string `json:"address"`
	Port    int    `json:"port"`
	// Ports has additional ports by name, such as "metrics".
	Ports map[string]uint16 `json:"ports,omitempty"`
	Zone  string            `json:"zone,omitempty"`
	// Weight is the share of the load, relative to other instances. With zero, the instance is used only if there is no other.
	Weight       uint32            `json:"weight"`
	Tags         []string          `json:"tags,omitempty"`
	Metadata     map[string]string `json:"metadata,omitempty"`
	Health       Health            `json:"health"`
	HealthReason string            `json:"health_reason,omitempty"`
}

// HostPort returns the address and port in the form that [net.Dial] takes.
func (i Instance) HostPort() string { return net.JoinHostPort(i.Address, strconv.Itoa(i.Port)) }

func (i Instance) encode() ([]byte, error) {
	if problem := i.problem(); problem != "" {
		return nil, newError(ErrInvalid, "cannot register the instance %q: %s", i.Name, problem)
	}
	return json.Marshal(i)
}

// problem describes the first mistake in the record, and is empty if there is none.
func (i Instance) problem() string {
	ip, err := netip.ParseAddr(i.Address)
	isIP := err == nil && ip.Zone() == ""
	isHost := len(i.Address) <= maxHostBytes && hostName.MatchString(i.Address) && !numericEnd.MatchString(i.Address)
	switch {
	case !isIP && !isHost:
		return fmt.Sprintf("the address %q must be an IP address or a host name, without a port", i.Address)
	case ip.IsUnspecified():
		return fmt.Sprintf("the address %q is only for listening; give one at which others reach the instance", i.Address)
	case i.Port < 0 || i.Port > 65535:
		return fmt.Sprintf("the port %d must be from 0 to 65535", i.Port)
	case !i.Health.Usable() && i.Health != HealthDraining && i.Health != HealthCritical:
		return fmt.Sprintf("the health %q must be passing, warning, draining or critical", i.Health)
	case len(i.Tags) > maxRecordItems || len(i.Metadata) > maxRecordItems:
		return fmt.Sprintf("it may have at most %d tags and as many entries of metadata", maxRecordItems)
	}
	words := slices.AppendSeq(slices.Clone(i.Tags), maps.Keys(i.Metadata))
	if i.Zone != "" {
		words = append(words, i.Zone)
	}
	for _, word := range words {
		if word == "" || len(word) > maxWordBytes || strings.ContainsFunc(word, unicode.IsControl) {
			return fmt.Sprintf("the zone, tag or metadata key %q must have 1 to %d bytes and no control characters", word, maxWordBytes)
		}
	}
	for _, text := range slices.AppendSeq([]string{i.HealthReason}, maps.Values(i.Metadata)) {
		if len(text) > maxTextBytes {
			return fmt.Sprintf("a health reason or metadata value has %d bytes; at most %d are allowed", len(text), maxTextBytes)
		}
	}
	return ""
}

// decodeInstance reports false for a key that is not the record of an instance.
func decodeInstance(name string, value []byte) (Instance, bool) {
	instance := Instance{Name: name, Weight: defaultWeight, Health: HealthPassing}
	err := json.Unmarshal(value, &instance)
	return instance, err == nil && instance.Address != "" && registryName.MatchString(name)
}

func checkRegistryName(subject, name string) error {
	if registryName.MatchString(name) {
		return nil
	}
	return newError(ErrInvalid, "the name of the %s is %q; it must have 1 to 63 of a-z, 0-9 and -, without - at either end", subject, name)
}

// RegisterOption is an option of [Client.Register].
type RegisterOption interface{ applyToInstance(*Instance) }

type registerOption func(*Instance)

func (o registerOption) applyToInstance(i *Instance) { o(i) }

// WithTags adds tags by which clients can select the instance, such as "canary".
func WithTags(tags ...string) RegisterOption {
	return registerOption(func(i *Instance) { i.Tags = append(i.Tags, tags...) })
}

// WithWeight sets the instance's share of the load. The default is 100.
func WithWeight(weight uint32) RegisterOption {
	return registerOption(func(i *Instance) { i.Weight = weight })
}

// WithInstanceMetadata sets further information for the instance's clients.
func WithInstanceMetadata(metadata map[string]string) RegisterOption {
	return registerOption(func(i *Instance) { i.Metadata = maps.Clone(metadata) })
}

// WithHealth sets the health with which the instance begins. The default is [HealthPassing].
func WithHealth(health Health) RegisterOption {
	return registerOption(func(i *Instance) { i.Health = health })
}

// Service is a copy of the instances of a service, which follows the cluster and keeps its content during an outage. It is
// safe for concurrent use. Do not modify the slices and maps inside the instances that it returns.
type Service struct {
	prefixView[Instance]
	expired  map[string]expiredInstance // by key
	prunedAt time.Time
}

// Resolve reads the instances of a service, and follows their changes until Close. An unknown service has no instances, and
// is no error. The context limits only the first read.
func (c *Client) Resolve(ctx context.Context, service string) (*Service, error) {
	s, prefix, err := newService(service)
	if err != nil {
		return nil, err
	}
	if err := s.open(ctx, c, "service", service, prefix); err != nil {
		return nil, err
	}
	return s, nil
}

// newService returns a service that is not open yet, and the prefix of its keys.
func newService(name string) (*Service, string, error) {
	prefix := registryPrefix + name + "/"
	s := &Service{expired: map[string]expiredInstance{}}
	s.beforeChange = s.noteChangeLocked
	s.decode = func(record KeyValue) (Instance, bool) {
		return decodeInstance(strings.TrimPrefix(record.Key, prefix), record.Value)
	}
	return s, prefix, checkRegistryName("service", name)
}

// Instances returns the instances that may get new work, ordered by name.
func (s *Service) Instances() []Instance {
	return slices.DeleteFunc(s.sorted(), func(instance Instance) bool { return !instance.Health.Usable() })
}

// All returns all instances, whatever their health, ordered by name.
func (s *Service) All() []Instance { return s.sorted() }
