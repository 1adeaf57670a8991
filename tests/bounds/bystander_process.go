// Gives the bystanders a process of their own. Otherwise their latency would include waiting behind the thousands of
// goroutines of a careless client.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// bystandersVariable makes this program run the bystanders. It has the number and first port of their two members.
const bystandersVariable = "BOUNDS_BYSTANDERS"

// bystanderOrder is a line on the input of the bystanders' process.
type bystanderOrder string

const (
	forgetLatencies bystanderOrder = "forget"
	// pauseWork waits for the open operations, and starts no others. Sessions are still kept alive.
	pauseWork  bystanderOrder = "pause"
	resumeWork bystanderOrder = "resume"
)

// bystanderAnswer follows each order.
type bystanderAnswer struct {
	Waits   map[waitKind]waitSamples
	Failure string
}

// bystanderProcess has the pipes to the bystanders' process.
type bystanderProcess struct {
	orders  io.Writer
	answers *json.Decoder
}

func (b *testBed) spawnBystanders() error {
	// A scenario may have changed the server.
	command := exec.CommandContext(b.ctx, "/proc/self/exe", slices.Concat(os.Args[1:], []string{"--server", *server})...)
	members := fmt.Sprint(b.members[0].number, b.members[0].firstPort, b.members[1].number, b.members[1].firstPort)
	command.Env = []string{bystandersVariable + "=" + members}
	command.Stderr = os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	orders, inputError := command.StdinPipe()
	answers, outputError := command.StdoutPipe()
	if err := errors.Join(inputError, outputError, command.Start()); err != nil {
		return err
	}

	b.cleanups = append(b.cleanups, func() { command.Wait() })
	b.bystanders = bystanderProcess{orders, json.NewDecoder(answers)}
	return errorOf(b.bystanders.order(forgetLatencies))
}

// order returns the waits since the last forgetLatencies, and an error if a bystander has ever been harmed.
func (p bystanderProcess) order(order bystanderOrder) (map[waitKind]waitSamples, error) {
	fmt.Fprintln(p.orders, order)
	var answer bystanderAnswer
	if err := p.answers.Decode(&answer); err != nil {
		return nil, fmt.Errorf("the bystanders' process has ended: %w", err)
	}
	if answer.Failure != "" {
		return answer.Waits, errors.New(answer.Failure)
	}
	return answer.Waits, nil
}

// serveBystanders is the main function of the bystanders' process.
func serveBystanders(members string) error {
	var target, other limitedMember
	if _, err := fmt.Sscan(members, &target.number, &target.firstPort, &other.number, &other.firstPort); err != nil {
		return err
	}
	group := &bystanderGroup{ctx: context.Background(), holders: map[string]lockHolder{}, latencies: map[waitKind]waitSamples{}}
	if err := group.start(&target, &other); err != nil {
		return err
	}

	for {
		var order bystanderOrder
		if _, err := fmt.Scanln(&order); err != nil {
			return err
		}
		switch order {
		case pauseWork:
			group.active.Lock()
			group.awaitProbes()
		case resumeWork:
			group.active.Unlock()
		case forgetLatencies:
			group.mutex.Lock()
			clear(group.latencies)
			group.mutex.Unlock()
		}
		if err := json.NewEncoder(os.Stdout).Encode(group.answer()); err != nil {
			return err
		}
	}
}

func (g *bystanderGroup) answer() bystanderAnswer {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	answer := bystanderAnswer{Waits: map[waitKind]waitSamples{}, Failure: g.failure}
	for kind, latencies := range g.latencies {
		answer.Waits[kind] = slices.Clone(latencies)
	}

	losses := 0
	for name, holder := range g.holders {
		if err := holder.lost(); err != nil {
			losses++
			answer.Failure = fmt.Sprintf("%d bystanders lost their locks, such as %s: %v", losses, name, err)
		}
	}
	return answer
}
