// Starts the processes of Oarlock, etcd and ZooKeeper, measures them, and kills those that exceed their memory.

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// connectionsMax is the members' limit of connections. One process can exceed it within usual limits of open files.
const connectionsMax = 10_000

// Offsets of a member's ports.
const (
	clientPort = iota
	peerPort
	zooKeeperPort
	dnsPort
	portsPerMember
)

// runningMembers has a key for each *limitedMember whose process runs.
var runningMembers sync.Map

// limitedMember is a server process with a limit on its resident memory.
type limitedMember struct {
	number    int
	folder    string
	firstPort int
	// hasLedger is true if the program knows its memory limit, and has a gauge of its clients' memory.
	hasLedger bool
	process   *os.Process
	exited    chan struct{}
	stopping  atomic.Bool
	peakKiB   atomic.Int64
}

// reservePorts reserves a block of ports as tests/cluster/src/ports.rs does, until the socket is closed.
func reservePorts() (int, net.PacketConn, error) {
	for range 1000 {
		first := 10_000 + 50*rand.IntN(392)
		if socket, err := net.ListenPacket("unixgram", fmt.Sprint("@oarlock-test-ports-", first)); err == nil {
			if arePortsFree(first) {
				return first, socket, nil
			}
			socket.Close()
		}
	}
	return 0, nil, errors.New("loopback has no free ports")
}

func arePortsFree(first int) bool {
	for offset := range 4 * portsPerMember {
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", first+offset))
		if err != nil {
			return false
		}
		listener.Close()
	}
	return true
}

func (m *limitedMember) name() string            { return fmt.Sprint("m", m.number) }
func (m *limitedMember) address(port int) string { return fmt.Sprint("127.0.0.1:", m.firstPort+port) }
func (m *limitedMember) url(port int) string     { return "http://" + m.address(port) }

// command returns the member's command. The state is "new" or "existing".
func (m *limitedMember) command(all []*limitedMember, runtime, state string) (*exec.Cmd, error) {
	if *server == "zookeeper" {
		return m.zooKeeperCommand(all)
	}
	var peers []string
	for _, peer := range all {
		peers = append(peers, peer.name()+"="+peer.url(peerPort))
	}
	flags := []string{
		"--name", m.name(), "--data-dir", m.folder, "--log-level", "warn",
		"--listen-client-urls", m.url(clientPort), "--advertise-client-urls", m.url(clientPort),
		"--listen-peer-urls", m.url(peerPort), "--initial-advertise-peer-urls", m.url(peerPort),
		"--initial-cluster", strings.Join(peers, ","), "--initial-cluster-state", state,
	}
	if *server == "etcd" {
		program, err := findPeer("ETCD")
		command := exec.Command(program, flags...)
		command.Env = []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", *memoryMiB*3/4)}
		return command, err
	}

	programs := strings.Split(*server, ",")
	program := programs[(m.number-1)%len(programs)]
	help, err := exec.Command(program, "--help").Output()
	if err != nil {
		return nil, err
	}
	m.hasLedger = strings.Contains(string(help), "--memory-limit-bytes")
	if m.hasLedger {
		flags = append(flags, "--memory-limit-bytes", strconv.Itoa(*memoryMiB<<20))
	}

	// With the short time to live, most cells meet tokens that are valid only because they are in use.
	command := exec.Command(program, append(flags,
		"--runtime", runtime, "--auth-token-ttl", fmt.Sprint(answerTimeout().Seconds()),
		"--max-connections", strconv.Itoa(connectionsMax), "--dns-listen", m.address(dnsPort), "--dns-anonymous", "true",
		"--zookeeper-listen", m.address(zooKeeperPort), "--zookeeper-user", carelessUser, "--zookeeper-4lw-whitelist", "*",
		"--zookeeper-sasl-users-file", m.folder+".sasl")...)
	return command, os.WriteFile(m.folder+".sasl", []byte(carelessUser+":"+password+"\n"), 0o600)
}

func (m *limitedMember) zooKeeperCommand(all []*limitedMember) (*exec.Cmd, error) {
	settings := "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nextendedTypesEnabled=true\n"
	settings += fmt.Sprintf("dataDir=%s\nclientPortAddress=127.0.0.1\nclientPort=%d\n", m.folder, m.firstPort+zooKeeperPort)
	for _, peer := range all {
		settings += fmt.Sprintf("server.%d=%s:%d\n", peer.number, peer.address(peerPort), peer.firstPort+clientPort)
	}
	jars, err := findPeer("ZOOKEEPER_JARS")
	command := exec.Command("java", fmt.Sprintf("-Xmx%dm", *memoryMiB*5/8), "-XX:+ExitOnOutOfMemoryError",
		"-Dzookeeper.jmx.log4j.disable=true", "-cp", jars+"/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain", m.folder+".cfg")
	return command, errors.Join(err, os.Mkdir(m.folder, 0o700),
		os.WriteFile(m.folder+"/myid", []byte(strconv.Itoa(m.number)), 0o600), os.WriteFile(m.folder+".cfg", []byte(settings), 0o600))
}

// findPeer installs etcd or ZooKeeper if necessary, and returns the path in a variable that peers.sh prints.
func findPeer(variable string) (string, error) {
	script := `found=$("$0" "$1") && eval "$found" && printf %s "${!2}"`
	command := exec.Command("bash", "-c", script, filepath.Join(*checkout, "tests/conformance/peers.sh"), *server, variable)
	command.Stderr = os.Stderr
	path, err := command.Output()
	return string(path), err
}

// start runs the command, and calls died if the process exceeds its memory or ends by itself.
func (m *limitedMember) start(command *exec.Cmd, died context.CancelCauseFunc) error {
	log, err := os.Create(m.folder + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	group := newControlGroup()
	command = inControlGroup(group, command)
	command.Stdout = log
	command.Stderr = log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		os.Remove(group)
		return err
	}
	m.process = command.Process
	m.exited = make(chan struct{})
	runningMembers.Store(m, true)

	go func() {
		err := command.Wait()
		os.Remove(group)
		if !m.stopping.Load() {
			text, _ := os.ReadFile(m.folder + ".log")
			died(fmt.Errorf("%s ended (%v): %q", m.name(), err, text[max(0, len(text)-600):]))
		}
		runningMembers.Delete(m)
		close(m.exited)
	}()
	go func() {
		for !m.stopping.Load() {
			m.enforceLimit(died)
			time.Sleep(20 * time.Millisecond)
		}
	}()
	return nil
}

func (m *limitedMember) enforceLimit(died context.CancelCauseFunc) {
	// etcd maps its database into memory. A container could drop those pages, so files do not count for the peers.
	field := "RssAnon:"
	if isOarlock() {
		field = "VmHWM:"
	}
	status, _ := os.ReadFile(m.procFile("status"))
	_, rest, _ := strings.Cut(string(status), field)
	var kibibytes int64
	fmt.Sscan(rest, &kibibytes)

	m.peakKiB.Store(max(m.peakKiB.Load(), kibibytes))
	if kibibytes > int64(*memoryMiB)<<10 {
		died(fmt.Errorf("%s exceeded %d MiB, and was killed", m.name(), *memoryMiB))
		m.kill()
	}
}

func (m *limitedMember) procFile(name string) string {
	return fmt.Sprintf("/proc/%d/%s", m.process.Pid, name)
}

// resetPeak sets VmHWM to the present size. Where the kernel refuses, later cells report the highest peak so far.
func (m *limitedMember) resetPeak() {
	os.WriteFile(m.procFile("clear_refs"), []byte("5"), 0)
	m.peakKiB.Store(0)
}

func (m *limitedMember) kill() {
	if m.process != nil {
		m.stopping.Store(true)
		m.process.Kill()
		<-m.exited
	}
}

func killAllMembers() {
	for member := range runningMembers.Range {
		member.(*limitedMember).kill()
	}
}

// activity returns the threads' processor time, and whether one runs or waits for a processor. RocksDB's do not count.
func (m *limitedMember) activity() (used time.Duration, isBusy bool) {
	const tick = 10 * time.Millisecond
	threads, _ := os.ReadDir(m.procFile("task"))
	for _, thread := range threads {
		stat, _ := os.ReadFile(m.procFile("task/" + thread.Name() + "/stat"))
		name, rest, exists := strings.Cut(string(stat), ") ")
		if !exists || strings.Contains(name, "rocksdb") {
			continue
		}
		fields := strings.Fields(rest)
		user, _ := strconv.Atoi(fields[11])
		system, _ := strconv.Atoi(fields[12])
		used += time.Duration(user+system) * tick
		isBusy = isBusy || fields[0] == "R"
	}
	return used, isBusy
}

// diskBytes returns the space that the data directory takes. Hard links count once.
func (m *limitedMember) diskBytes() (total int64) {
	seen := map[uint64]bool{}
	filepath.WalkDir(m.folder, func(path string, _ fs.DirEntry, _ error) error {
		var file syscall.Stat_t
		if syscall.Lstat(path, &file) == nil && !seen[file.Ino] {
			seen[file.Ino] = true
			total += file.Blocks * 512
		}
		return nil
	})
	return total
}
