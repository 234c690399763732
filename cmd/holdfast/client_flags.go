package main

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
)

// pollInterval is the pause between two requests of a command that waits.
const pollInterval = 300 * time.Millisecond

// A clientCommand sends requests to a cluster. Its Run method can take an *admin.Client, a *client.Client, or both.
type clientCommand interface {
	credentials() credentialFlags

	// endpoints returns the addresses of the servers, and the timeout for each request.
	endpoints() (servers []string, timeout time.Duration)
}

// serverFlags are the flags of commands that any one server can answer.
type serverFlags struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" default:"127.0.0.1:7070" help:"Addresses of nodes or coordinators, which are tried in order until one responds."`
	Timeout time.Duration `placeholder:"DURATION" default:"10s" help:"Maximum time to wait for a response."`
	outputFlags
	credentialFlags
}

func (f serverFlags) endpoints() ([]string, time.Duration) { return f.Server, f.Timeout }

// An adminCommand changes the cluster. The *admin.Client that it receives already carries its operation ID, by which
// the coordinators recognize a retry and apply the change only once.
type adminCommand interface {
	operationID() string
}

// adminFlags are the flags of an adminCommand.
type adminFlags struct {
	serverFlags
	OperationID string `name:"operation-id" env:"-" placeholder:"ID" computed:"a random ID" help:"ID that makes retries safe: repeating the command with the same ID returns the first result."`
}

func (f adminFlags) operationID() string { return f.OperationID }

// forStep returns the client for one of several changes that a command makes. Each change requires its own operation
// ID, which is derived from --operation-id so that repeating the whole command remains safe.
func (f adminFlags) forStep(cluster *admin.Client, step string) *admin.Client {
	if f.OperationID == "" {
		return cluster // each change gets a random ID
	}
	return cluster.WithOperationID(f.OperationID + "-" + step)
}

// withRetryHint tells the user how to resolve an unknown outcome. given is the value of --operation-id.
func withRetryHint(err error, given string) error {
	unknown, ok := errors.AsType[*admin.OutcomeUnknownError](err)
	if !ok {
		return err
	}
	return fmt.Errorf("%w. To get the result, retry the command with --operation-id %s; it is applied only once",
		err, cmp.Or(given, unknown.OperationID))
}
