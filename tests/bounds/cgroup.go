// Limits a member's memory with a control group, as a container does.

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
)

const tmpfsMagic = 0x01021994

// newControlGroup creates a group with a member's limit, inside the group of this process. It returns the group's
// folder, or "" if the machine allows none.
func newControlGroup() string {
	// Data directories in memory would count towards the limit.
	var disk syscall.Statfs_t
	if syscall.Statfs(os.TempDir(), &disk) != nil || disk.Type == tmpfsMagic {
		return ""
	}

	groups, _ := os.ReadFile("/proc/self/cgroup")
	for _, own := range allMatches(`(?m)^\d+:(memory|):(.*)$`, string(groups)) {
		group, err := os.MkdirTemp(filepath.Join("/sys/fs/cgroup", own[1], own[2]), "oarlock-bounds-")
		if err != nil {
			continue
		}
		for _, name := range []string{"memory.max", "memory.limit_in_bytes"} {
			file := filepath.Join(group, name)
			if errorOf(os.Stat(file)) == nil && os.WriteFile(file, []byte(strconv.Itoa(*memoryMiB<<20)), 0) == nil {
				return group
			}
		}
		os.Remove(group)
	}
	return ""
}

// inControlGroup returns a command that enters the group before the program takes any memory.
func inControlGroup(group string, command *exec.Cmd) *exec.Cmd {
	if group == "" {
		return command
	}
	const script = `echo $$ >"$0/cgroup.procs" && exec "$@"`
	wrapped := exec.Command("sh", append([]string{"-c", script, group, command.Path}, command.Args[1:]...)...)
	wrapped.Env = command.Env
	return wrapped
}

// describeLimit names the members' limit, and how it is enforced.
func describeLimit() string {
	if group := newControlGroup(); group != "" {
		os.Remove(group)
		return strconv.Itoa(*memoryMiB) + " MiB in control groups"
	}
	return strconv.Itoa(*memoryMiB) + " MiB resident"
}
