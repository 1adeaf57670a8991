//go:build !linux

package oarlocktest

import "os/exec"

// endWithParent does nothing, because it needs a feature of Linux.
func endWithParent(*exec.Cmd) {}
