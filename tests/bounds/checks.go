// Checks what must hold during and after every cell, and prints the cell's line.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"oarlock.test/conformance/zookeeper/differential/wire"
)

const (
	// cancelledWorkMax is the processor time that a member may use after its client has cancelled everything.
	cancelledWorkMax = time.Second
	// chargeTolerance allows for the requests of bystanders and checks, in bytes.
	chargeTolerance = 256 << 10
)

// cellReport has the measurements and the verdict of a cell.
type cellReport struct {
	name     string
	runtime  string
	peakMiB  int64
	waits    map[waitKind]waitSamples
	stalls   string
	took     time.Duration
	outcomes []string
	faults   []string
	// harmed is true if the next cell needs a new cluster.
	harmed bool
	// publishedWait raises the limits of writes and linearizable reads, beside heavy requests.
	publishedWait time.Duration
	// judgesLongestWrite limits the longest wait of writes and linearizable reads, and not only their p99.
	judgesLongestWrite bool
	// runs is the number of runs whose waits the report has.
	runs             int
	hasOnlyMissedP99 bool
}

// fail records a fault after which the cluster is still usable.
func (r *cellReport) fail(err error) {
	if err != nil {
		r.faults = append(r.faults, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}

func (r *cellReport) harm(err error) {
	r.harmed = r.harmed || err != nil
	r.fail(err)
}

func (r *cellReport) String() string {
	if len(r.faults) > 0 {
		return r.line("FAILED")
	}
	return r.line("pass")
}

func (r *cellReport) line(verdict string) string {
	notes := slices.Concat(r.outcomes, r.faults)
	if r.runs > 1 {
		notes = append(notes, fmt.Sprintf("waits of %d runs", r.runs))
	}
	return fmt.Sprintf("%-6s %-48s %-7s %4d MiB  writes %v ms  keep-alives %v ms %5.1f s  %s  %s", verdict, r.name, r.runtime,
		r.peakMiB, r.waits[inLogOrder], r.waits[keepAlives], r.took.Seconds(), r.stalls, strings.Join(notes, " | "))
}

// print prints the line of a scenario's step, and returns an error if the step has failed.
func (r *cellReport) print() error {
	fmt.Println(r)
	if len(r.faults) > 0 {
		return errors.New(r.name + " failed")
	}
	return nil
}

// judge does the work of a cell, and checks its effects on members and bystanders.
func (b *testBed) judge(name string, work func(*testBed, *cellReport) error) *cellReport {
	return b.judgeAgain(&cellReport{name: name}, work)
}

// judgeAgain repeats the work of a report. Its waits count together with the new ones.
func (b *testBed) judgeAgain(earlier *cellReport, work func(*testBed, *cellReport) error) *cellReport {
	report := &cellReport{name: earlier.name, runs: earlier.runs + 1, waits: map[waitKind]waitSamples{}}
	if isOarlock() {
		report.runtime = b.runtime
	}
	began := time.Now()
	for _, member := range b.members {
		member.resetPeak()
	}
	var charges map[string]float64
	report.harm(b.eventually(answerTimeout(), func(ctx context.Context) (err error) {
		charges, err = b.charges(ctx)
		return err
	}))

	b.forgetWaits()
	report.harm(work(b, report))

	waits, err := b.bystanders.order(pauseWork)
	defer b.bystanders.order(resumeWork)
	for _, kind := range []waitKind{inLogOrder, keepAlives, serializableReads, ownTimer} {
		report.waits[kind] = slices.Concat(earlier.waits[kind], waits[kind])
	}
	report.stalls = b.readStallMetrics().describeSince(b.stallsBefore)
	report.harm(err)
	if isOarlock() && !report.harmed {
		report.harm(b.checkDigests())
		report.harm(b.checkChargesReturn(charges))
	}

	if !*untimed {
		ofP99, ofLongest := report.checkWaits()
		report.fail(ofLongest)
		report.hasOnlyMissedP99 = ofP99 != nil && len(report.faults) == 0
		report.fail(ofP99)
	}

	for _, member := range b.members {
		member.enforceLimit(b.end)
		report.peakMiB = max(report.peakMiB, member.peakKiB.Load()>>10)
	}
	// All other faults follow from a member's death.
	if death := context.Cause(b.ctx); death != nil {
		report.faults = nil
		report.hasOnlyMissedP99 = false
		report.harm(death)
	}
	report.took = time.Since(began)
	return report
}

// forgetWaits begins the time that a report describes.
func (b *testBed) forgetWaits() {
	b.stallsBefore = b.readStallMetrics()
	b.bystanders.order(forgetLatencies)
}

// checkDigests waits until all members have reported the same index, and compares their digests there.
func (b *testBed) checkDigests() error {
	byIndex := map[string][3]string{}
	var digests [3]string
	err := b.eventually(setupTimeout, func(ctx context.Context) error {
		for position, member := range b.members {
			status, err := call(b.as(ctx, rootUser), b.control[member], "native/Maintenance/Status", "")
			if err != nil {
				return fmt.Errorf("status of %s: %w", member.name(), err)
			}
			index := status.field("applied_index")
			digests = byIndex[index]
			digests[position] = status.field("digest")
			byIndex[index] = digests
			if !slices.Contains(digests[:], "") {
				return nil
			}
		}
		return errors.New("the members do not reach the same index")
	})
	if err == nil && (digests[0] != digests[1] || digests[0] != digests[2]) {
		return fmt.Errorf("the digests differ: %v", digests)
	}
	return err
}

// charges returns the memory that the target has charged to clients, by use.
func (b *testBed) charges(ctx context.Context) (map[string]float64, error) {
	if !b.target().hasLedger {
		return nil, nil
	}
	metrics, err := b.target().fetch(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	charges := map[string]float64{}
	for _, match := range allMatches(`oarlock_client_memory_bytes\{use="(\w+)"\} (\S+)`, metrics) {
		if charges[match[1]], err = strconv.ParseFloat(match[2], 64); err != nil {
			return nil, err
		}
	}
	if len(charges) == 0 {
		return nil, errors.New("the metrics lack oarlock_client_memory_bytes")
	}
	return charges, nil
}

func (b *testBed) checkChargesReturn(before map[string]float64) error {
	return b.eventually(answerTimeout(), func(ctx context.Context) error {
		after, err := b.charges(ctx)
		for use, bytes := range after {
			if bytes > before[use]+chargeTolerance {
				return fmt.Errorf("the charge for %s went from %.0f to %.0f bytes, and stays", use, before[use], bytes)
			}
		}
		return err
	})
}

// fetch gets a page from the member, on a new connection from the careless clients' address.
func (m *limitedMember) fetch(ctx context.Context, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, "GET", m.url(clientPort)+path, nil)
	if err != nil {
		return "", err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s: %.200s", path, response.Status, body)
	}
	return string(body), err
}

// checkNewcomers checks that an operator and a new ZooKeeper client are served while the careless client is there.
func (b *testBed) checkNewcomers() error {
	checks := []func(context.Context) error{b.connectOperator, b.connectWatcher}
	return inParallel(len(checks), len(checks), func(index int) error { return b.eventually(answerTimeout(), checks[index]) })
}

func (b *testBed) connectOperator(ctx context.Context) error {
	if *server == "zookeeper" {
		return nil
	}
	kind := "etcd/Maintenance/Status"
	if isOarlock() {
		kind = "native/Doctor/Diagnose"
	}
	connection := dialGRPC(b.target(), grpc.WithContextDialer(bystanderOrigin{user: rootUser}.dial))
	defer connection.Close()
	if _, err := call(b.as(ctx, rootUser), connection, kind, ""); err != nil {
		return fmt.Errorf("an operator's %s failed: %w", kind, err)
	}
	return errorOf(b.target().fetch(ctx, "/health"))
}

func (b *testBed) connectWatcher(ctx context.Context) error {
	if *server == "etcd" {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	session, err := openZnodeSession(ctx, b.target(), bystanderOrigin{user: otherUser}.dial)
	if err == nil {
		err = session.require(wire.Watch(wire.OpExists, "/"), wire.Watch(wire.OpGetChildren, "/zookeeper"), wire.Request{Op: wire.OpClose})
	}
	if err != nil {
		return fmt.Errorf("a new ZooKeeper client at another address cannot set two watches: %w", err)
	}
	return nil
}

// becomesIdle waits until the target is idle. It returns false once the target has used more processor time than allowed.
func (b *testBed) becomesIdle(allowed time.Duration) bool {
	before, _ := b.target().activity()
	for idleSamples := 0; idleSamples < 3 && pause(b.ctx, 7*time.Millisecond); {
		used, isBusy := b.target().activity()
		if used-before > allowed {
			return false
		}
		idleSamples++
		if isBusy {
			idleSamples = 0
		}
	}
	return true
}
