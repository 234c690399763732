package main

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/shellword"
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
	chooseOperationID() string
}

// adminFlags are the flags of an adminCommand.
type adminFlags struct {
	serverFlags
	OperationID string `name:"operation-id" env:"-" placeholder:"ID" computed:"a random ID" help:"ID that makes retries safe: repeating the command with the same ID returns the first result."`
}

// chooseOperationID gives --operation-id its default and returns it. The ID is chosen before the command runs, so that
// the same ID repeats all of its steps.
func (f *adminFlags) chooseOperationID() string {
	if f.OperationID == "" {
		f.OperationID = rand.Text()
	}
	return f.OperationID
}

// forStep returns the client for one of several changes that a command makes. Each change requires its own operation
// ID, which is derived from --operation-id so that repeating the whole command remains safe.
func (f adminFlags) forStep(cluster *admin.Client, step string) *admin.Client {
	id := f.OperationID + "-" + step
	if len(id) > state.MaxOperationID { // a step can be named after a node
		id = fmt.Sprintf("%x", sha256.Sum256([]byte(id)))
	}
	return cluster.WithOperationID(id)
}

// withRetryHint tells the user how to resolve an unknown outcome.
func withRetryHint(err error, operationID string) error {
	if _, isUnknown := errors.AsType[*admin.OutcomeUnknownError](err); !isUnknown {
		return err
	}
	return fmt.Errorf("%w. To get the result, retry the command with --operation-id %s; it is applied only once",
		err, shellword.Quote(operationID))
}
