package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

// A recording has a line "SEED DIGEST" for each round on ZooKeeper. It lets a machine without Java notice a difference.
const recordingHeader = "# Digests of ZooKeeper 3.9.5's replies and events, by seed. Written by: compare.py BIN record --requests %d\n"

// digestOfRound runs a round on one ensemble, and returns the digest of its transcript and its number of requests.
func digestOfRound(addresses []string, seed uint64) (string, int, error) {
	steps := generate(seed, stepsPerRound)
	round := execute(addresses, steps)
	if round.err != nil {
		return "", 0, fmt.Errorf("seed %d: %w", seed, round.err)
	}
	hash := sha256.New()
	for _, line := range round.transcript() {
		fmt.Fprintln(hash, line.step, line.text)
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil)), countRequests(steps), nil
}

// record writes a recording of at least this many requests. After an error, the old file is unchanged.
func record(path string, reference []string, firstSeed uint64, requests int) error {
	text := fmt.Appendf(nil, recordingHeader, requests)
	for seed, sent := firstSeed, 0; sent < requests; seed++ {
		digest, count, err := digestOfRound(reference, seed)
		if err != nil {
			return err
		}
		text = fmt.Appendln(text, seed, digest)
		sent += count
	}
	return os.WriteFile(path, text, 0o644)
}

// replay runs the rounds of a recording, and fails at the first one that has another digest.
func replay(path string, candidate []string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	_, rounds, _ := strings.Cut(string(text), "\n")
	reader := strings.NewReader(rounds)
	sent := 0
	for {
		var seed uint64
		var expected string
		if _, err := fmt.Fscanln(reader, &seed, &expected); errors.Is(err, io.EOF) && sent > 0 {
			fmt.Printf("# %d requests have the recorded answers\n", sent)
			return nil
		} else if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		actual, count, err := digestOfRound(candidate, seed)
		if err != nil {
			return err
		}
		if actual != expected {
			return fmt.Errorf("the answers differ from ZooKeeper's. To see how, run: compare.py BIN random --seed %d --requests 10. "+
				"If that passes, the requests have changed; run the command in %s", seed, path)
		}
		sent += count
	}
}
