package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

const linearizationTimeout = time.Minute

// judge validates the history, and then shows with planted bugs that the validation could have failed.
func judge(checks *checklist, h history) {
	summary, err := checkCoverage(h)
	checks.note(summary)
	checks.check("has enough traffic", err)

	result, err := runValidator(h, zap.NewExample())
	if !checks.check("has a request for each revision", err) {
		return
	}
	checks.check("is linearizable", requireSuccess(result.Linearization.Result))
	checks.check("keeps the guarantees of watches", requireSuccess(result.Watch))
	checks.check("reads old revisions correctly", requireSuccess(result.Serializable))
	if result.Error() != nil {
		// A real failure could not be told from a planted one.
		return
	}

	checks.check("fails with a planted lost event", findLostEvent(h))
	checks.check("fails with a planted wrong current read", findWrongCurrentRead(h))
	checks.check("fails with a planted wrong old read", findWrongOldRead(h))
}

func runValidator(h history, logger *zap.Logger) (validate.RobustnessResult, error) {
	writes, err := rebuildLog(h)
	if err != nil {
		return validate.RobustnessResult{}, err
	}
	config := validate.Config{ExpectRevisionUnique: h.oneEventPerRevision}
	result := validate.ValidateAndReturnVisualize(logger, config, writes.resolveFailures(h), writes.requests, linearizationTimeout)
	return result, requireSuccess(result.Assumptions)
}

// requireSuccess is stricter than Result.Error, which accepts a skipped validation.
func requireSuccess(result validate.Result) error {
	if result.Status == validate.Unknown {
		return errors.New("the validator has skipped this part")
	}
	return result.Error()
}

// checkCoverage describes the size of the history, and fails if it has too little of something to prove much.
func checkCoverage(h history) (string, error) {
	var answered, changes, oldReads, compactions, failed, events, bookmarks int
	for op := range h.operations() {
		switch {
		case op.failed():
			failed++
			continue
		case op.isAcknowledgedChange():
			changes++
		case op.isOldRead():
			oldReads++
		case op.response.Compact != nil:
			compactions++
		}
		answered++
	}
	for response := range h.watchResponses() {
		events += len(response.Events)
		if response.IsProgressNotify {
			bookmarks++
		}
	}

	var figures []string
	var err error
	for _, figure := range []struct {
		name           string
		count, minimum int
	}{
		{"answered operations", answered, 2000},
		{"changes", changes, 1000},
		{"old reads", oldReads, 10},
		{"compactions", compactions, 3},
		{"failed operations", failed, 10}, // fewer mean that the faults had no effect
		{"events", events, 5000},
		{"bookmarks", bookmarks, 50},
	} {
		figures = append(figures, fmt.Sprintf("%d %s", figure.count, figure.name))
		if figure.count < figure.minimum {
			err = fmt.Errorf("%d %s, and at least %d are needed", figure.count, figure.name, figure.minimum)
		}
	}
	return "has " + strings.Join(figures, ", "), err
}

// findLostEvent hides one acknowledged revision from all watches, so that they still agree with each other, and expects
// the validator to notice. It restores the history afterwards.
func findLostEvent(h history) error {
	var revisions []int64
	for op := range h.operations() {
		if op.isAcknowledgedChange() {
			revisions = append(revisions, op.response.Revision)
		}
	}
	if len(revisions) == 0 {
		return errors.New("the history has no acknowledged change")
	}
	slices.Sort(revisions)
	lost := revisions[len(revisions)/2]
	isLost := func(event model.WatchEvent) bool { return event.Revision == lost }

	originals := map[*model.WatchResponse][]model.WatchEvent{}
	for response := range h.watchResponses() {
		if slices.ContainsFunc(response.Events, isLost) {
			originals[response] = response.Events
			response.Events = slices.DeleteFunc(slices.Clone(response.Events), isLost)
		}
	}
	fmt.Printf("planted: revision %d is lost, so a difference is expected\n", lost)
	result, err := runValidator(h, zap.NewNop())
	for response, events := range originals {
		response.Events = events
	}

	if err == nil && result.Watch.Status != validate.Failure {
		return fmt.Errorf("the validator accepts watches that lack revision %d", lost)
	}
	return err
}

func findWrongCurrentRead(h history) error {
	result, err := validateWithWrongRead(h, operation.isCurrentRead)
	if err == nil && result.Linearization.Status != validate.Failure {
		return fmt.Errorf("the validation of linearizability ends with %q", result.Linearization.Status)
	}
	return err
}

func findWrongOldRead(h history) error {
	result, err := validateWithWrongRead(h, operation.isOldRead)
	if err == nil && result.Serializable.Status != validate.Failure {
		return fmt.Errorf("the validation of old reads ends with %q", result.Serializable.Status)
	}
	return err
}

// validateWithWrongRead changes a value in the first suitable read, and restores it after the validation.
func validateWithWrongRead(h history, isSuitable func(operation) bool) (validate.RobustnessResult, error) {
	for op := range h.operations() {
		if !isSuitable(op) {
			continue
		}
		read := &op.response.Range.KVs[0]
		original := read.Value
		read.Value = model.ToValueOrHash("planted")
		result, err := runValidator(h, zap.NewNop())
		read.Value = original
		return result, err
	}
	return validate.RobustnessResult{}, errors.New("the history has no such read")
}
