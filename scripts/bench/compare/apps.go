package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// app is a user's application on one Redis client. It takes one request at a time. A request is a
// Redis command with one key, or one of these:
//
//	pipeline KEY...          an INCR of each key, in one pipeline
//	transaction KEY [VALUE]  WATCH, then two INCRs in MULTI; another connection sets VALUE in between
//	scan PATTERN             the number of different keys that SCAN finds
//
// The reply is text: spaces separate the elements of an array, and null is "nil".
type app func(ctx context.Context, request ...string) (string, error)

// All applications log in. Neither store checks the password here, but the handshake differs with one.
const userName, password = "default", "any"

// settings say how an application uses its client.
type settings struct {
	library   string
	isCluster bool
	// hasDefaults leaves the client's retries as they are, and speaks RESP3. Otherwise, retries are
	// off and the client speaks RESP2.
	hasDefaults bool
}

func (s settings) mode() string {
	if s.isCluster {
		return "cluster"
	}
	return "one-address"
}

func (s settings) retries() string {
	if s.hasDefaults {
		return "default"
	}
	return "no-retries"
}

func (s settings) String() string { return s.library + "/" + s.mode() + "/" + s.retries() }

// startApp starts an application that knows the first server of the store. It exits when ctx is done. dir has the scripts.
func startApp(ctx context.Context, s settings, at *store, dir string) (app, error) {
	address := at.addresses[0]
	if s.isCluster {
		address = at.clusterAddresses[0]
	}
	switch s.library {
	case "go-redis":
		return startGoRedis(ctx, s, address), nil
	case "rueidis":
		return startRueidis(ctx, s, address)
	case "redis-cli":
		if s.isCluster {
			return redisCLI(s, at.clusterAddresses), nil
		}
		return redisCLI(s, at.addresses[:1]), nil
	case "redis-py":
		return startScript(ctx, s, address, "/usr/bin/python3", filepath.Join(dir, "client.py"))
	default:
		return startScript(ctx, s, address, "node", filepath.Join(dir, "client.js"))
	}
}

// startScript runs a script with the arguments LIBRARY MODE RETRIES ADDRESS. The script reads a line for
// each request, and prints a line: "+" and the reply, or "-" and an error.
func startScript(ctx context.Context, s settings, address, interpreter, script string) (app, error) {
	cmd := exec.CommandContext(ctx, interpreter, script, s.library, s.mode(), s.retries(), address)
	cmd.Stderr = os.Stderr
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = cmd.Wait() }) // ctx has killed the script
	lines := bufio.NewScanner(out)
	return func(_ context.Context, request ...string) (string, error) {
		if _, err := fmt.Fprintln(in, strings.Join(request, " ")); err != nil || !lines.Scan() {
			return "", fmt.Errorf("%s has exited", script)
		}
		if reply, ok := strings.CutPrefix(lines.Text(), "+"); ok {
			return reply, nil
		}
		return "", errors.New(strings.TrimPrefix(lines.Text(), "-"))
	}, nil
}

// redisCLI runs redis-cli for each request, as a shell script would. It scans at all addresses, and sends the
// rest to the first.
func redisCLI(s settings, addresses []string) app {
	command := func(ctx context.Context, address string, args ...string) *exec.Cmd {
		host, port, _ := net.SplitHostPort(address)
		flags := []string{"-h", host, "-p", port, "--raw", "--user", userName, "--pass", password, "--no-auth-warning"}
		if s.isCluster {
			flags = append(flags, "-c")
		}
		if s.hasDefaults {
			flags = append(flags, "-3")
		}
		return exec.CommandContext(ctx, "redis-cli", append(flags, args...)...)
	}
	// run sends commands, and returns a line for each reply or element of a reply. Only a number, OK, QUEUED
	// or null is a reply: redis-cli prints errors in the same way.
	run := func(ctx context.Context, commands ...string) ([]string, error) {
		cmd := command(ctx, addresses[0])
		cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
		out, err := cmd.CombinedOutput()
		var replies []string
		for line := range strings.Lines(string(out)) {
			line = strings.TrimSpace(line)
			switch _, notNumber := strconv.Atoi(line); {
			case notNumber == nil || line == "OK" || line == "QUEUED":
				replies = append(replies, line)
			case line == "":
				replies = append(replies, "nil")
			case !strings.HasPrefix(line, "-> Redirected"):
				return nil, errors.New(line)
			}
		}
		if err == nil && len(replies) < len(commands) {
			err = io.ErrUnexpectedEOF // without a connection, redis-cli prints nothing
		}
		return replies, err
	}
	return func(ctx context.Context, request ...string) (string, error) {
		key := request[1]
		commands := []string{strings.Join(request, " ")}
		skip := 0
		switch request[0] {
		case "pipeline": // redis-cli has no pipeline that shows its replies
			commands = nil
			for _, key := range request[1:] {
				commands = append(commands, "INCR "+key)
			}
		case "transaction": // a write of the watching connection aborts the transaction too
			commands = []string{"WATCH " + key, "MULTI", "INCR " + key, "INCR " + key, "EXEC"}
			if len(request) > 2 {
				commands = slices.Insert(commands, 1, "SET "+key+" "+request[2])
			}
			skip = len(commands) - 1
		case "scan":
			var keys []string
			for _, address := range addresses {
				out, err := command(ctx, address, "--scan", "--pattern", key).Output()
				if err != nil {
					return "", err
				}
				keys = append(keys, strings.Fields(string(out))...)
			}
			return countDifferent(keys), nil
		}
		replies, err := run(ctx, commands...)
		if err != nil {
			return "", err
		}
		return strings.Join(replies[skip:], " "), nil
	}
}

func countDifferent(keys []string) string {
	slices.Sort(keys)
	return strconv.Itoa(len(slices.Compact(keys)))
}
