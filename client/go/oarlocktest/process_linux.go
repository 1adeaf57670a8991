package oarlocktest

import (
	"os/exec"
	"syscall"
)

// endWithParent stops the process even if no cleanup runs, as after the timeout of "go test".
func endWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
