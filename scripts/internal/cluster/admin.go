package cluster

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// attemptTimeout is the time that Send allows for each coordinator.
const attemptTimeout = 5 * time.Second

// AdminCommand is a call of the admin client that keeps its operation ID, so that it is applied only once no matter
// how often it is sent.
type AdminCommand struct {
	Name string // a description for errors, such as "drain n1"
	// MaybeApplied is set once the outcome of an attempt is unknown.
	MaybeApplied bool

	call        func(context.Context, *admin.Client) (any, error)
	operationID string
	avoid       *Member // the coordinator that the command changes, if any
}

// NewCommand wraps a call of the admin client, and discards its result.
func NewCommand(name string, call func(context.Context, *admin.Client) (any, error)) *AdminCommand {
	return &AdminCommand{Name: name, call: call, operationID: rand.Text()}
}

// Send passes a command to the responsive coordinators, except for the one that it changes. After admin.ErrRejected,
// sending the command again starts a new operation, because the coordinators would only repeat their rejection.
func (c *Cluster) Send(ctx context.Context, command *AdminCommand) error {
	config := admin.Config{SkipDiscovery: true}
	for _, m := range responsive(c.Coordinators) {
		if m != command.avoid {
			config.Servers = append(config.Servers, m.URL())
			config.Transport = m.HTTPClient().Transport
			config.Timeout += attemptTimeout
		}
	}
	client, err := admin.New(config)
	if err != nil {
		return fmt.Errorf("%s: %w", command.Name, err)
	}
	defer client.Close()

	_, err = command.call(ctx, client.WithOperationID(command.operationID))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, admin.ErrRejected):
		command.operationID = rand.Text()
	case errors.As(err, new(*admin.OutcomeUnknownError)):
		command.MaybeApplied = true
	}
	return fmt.Errorf("%s: %w", command.Name, err)
}

// LiftThrottle lets moves copy at any rate. It uses HTTP, because the name of the command depends on the release.
func (c *Cluster) LiftThrottle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	command := Throttle(0)
	return c.Wait(ctx, "the throttle is lifted", func(ctx context.Context) error { return c.Send(ctx, command) })
}

// RunCommand runs a command of the binary, such as "compact", at the first node of a cluster without certificates.
func (c *Cluster) RunCommand(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, c.Options.Binary, args...)
	cmd.Env = append(cmd.Environ(), "HOLDFAST_SERVER="+c.Nodes[0].HTTP)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("holdfast %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// Command returns a command of the binary that knows all nodes of a cluster without certificates, and prints JSON.
func (c *Cluster) Command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.Options.Binary, slices.Concat(args, []string{"--json"})...)
	cmd.Env = append(cmd.Environ(), "HOLDFAST_SERVER="+strings.Join(c.HTTPAddresses(), ","))
	return cmd
}

// RunJSON runs a Command, and decodes its output unless into is nil.
func (c *Cluster) RunJSON(ctx context.Context, into any, args ...string) error {
	var messages strings.Builder
	cmd := c.Command(ctx, args...)
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if err == nil && into != nil {
		err = json.Unmarshal(out, into)
	}
	if err != nil {
		return fmt.Errorf("holdfast %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(messages.String()))
	}
	return nil
}

// ID returns the cluster's ID.
func (c *Cluster) ID(ctx context.Context) (string, error) {
	var described mapjson.Cluster
	err := c.Nodes[0].Get(ctx, "/v1/cluster", &described)
	return described.ID, err
}

// RecreateCoordinators prepares the coordinators' next start as the runbook for lost coordinators says. They must not
// run. Their map is then frozen until it is recovered from the nodes.
func (c *Cluster) RecreateCoordinators(clusterID string) error {
	for _, m := range c.Coordinators {
		if err := m.Wipe(); err != nil {
			return err
		}
		if !slices.Contains(m.Args, "--cluster-id") {
			m.Args = append(m.Args, "--cluster-id", clusterID)
		}
	}
	return c.Bootstrap()
}
