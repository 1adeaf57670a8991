package grpcresolver

import (
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/resolver"
)

// weightedPolicy balances by the registry's weights. gRPC's weighted_round_robin takes its weights only from load reports.
const weightedPolicy = "oarlock_weighted"

func init() {
	balancer.Register(base.NewBalancerBuilder(weightedPolicy, pickerBuilder{}, base.Config{HealthCheck: true}))
}

type weightKey struct{}

// weightedAddress makes the weight a part of the address's identity, because the balancer would miss a change otherwise.
func weightedAddress(hostPort string, weight uint32) resolver.Address {
	return resolver.Address{Addr: hostPort, Attributes: attributes.New(weightKey{}, weight)}
}

type pickerBuilder struct{}

func (pickerBuilder) Build(info base.PickerBuildInfo) balancer.Picker {
	picker := new(weightedPicker)
	for conn, ready := range info.ReadySCs {
		weight, _ := ready.Address.Attributes.Value(weightKey{}).(uint32)
		picker.total += uint64(weight)
		picker.conns = append(picker.conns, conn)
		picker.sums = append(picker.sums, picker.total)
	}
	return picker
}

// weightedPicker chooses one of the ready connections at random, in proportion to their weights.
type weightedPicker struct {
	conns []balancer.SubConn
	sums  []uint64 // of the weights up to and including each connection
	total uint64
}

func (p *weightedPicker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	if p.total == 0 {
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	index, _ := slices.BinarySearch(p.sums, 1+rand.N(p.total))
	return balancer.PickResult{SubConn: p.conns[index]}, nil
}
