// Package oarlockpb has the generated messages and gRPC stubs of Oarlock's native API.
//
// Most programs need only the package oarlock, which adds retries, sessions and fencing. Use the stubs for calls that
// it does not offer, such as administration.
package oarlockpb

//go:generate ./generate.sh
