// Package oarlockpb has the generated messages and gRPC stubs of Oarlock's native API.
//
// Most programs need only the package oarlock, which adds retries, sessions and fencing. Use the stubs for calls that
// it does not offer, such as administration.
//
// Released interfaces get no new methods. To call Cluster.Identify, pass [Cluster_Identify_FullMethodName] to the
// connection's Invoke.
package oarlockpb

//go:generate ./generate.sh
