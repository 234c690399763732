package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// ErrRejected means that the coordinators rejected an admin command permanently. A new
// attempt needs a new AdminCommand.
var ErrRejected = errors.New("the coordinators rejected the command")

// AdminCommand is a command to the coordinators. It may be retried: its operation ID
// makes sure that the command is applied once.
type AdminCommand struct {
	Path string // for example /v1/nodes/n1/drain
	Body string // JSON, or empty
	// MaybeApplied is set when the outcome of an attempt is unknown.
	MaybeApplied bool

	operationID string
}

// Send sends the command to one coordinator after another until one applies or rejects it.
// It skips the coordinator that the command is about.
func (c *Cluster) Send(ctx context.Context, command *AdminCommand) error {
	if command.operationID == "" {
		command.operationID = rand.Text()
	}
	var errs []error
	for _, to := range responsive(c.Coordinators) {
		if strings.Contains(command.Path, "/"+to.Name+"/") {
			continue
		}
		err := command.send(ctx, to)
		if err == nil || errors.Is(err, ErrRejected) {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, fmt.Errorf("no coordinator applied POST %s", command.Path))...)
}

func (a *AdminCommand) send(ctx context.Context, to *Member) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	response, err := to.Do(ctx, http.MethodPost, a.Path+"?timeout=4s", a.Body,
		coordinator.OperationHeader, a.operationID, "Content-Type", "application/json")
	switch {
	case err != nil:
		a.MaybeApplied = true
		return err
	case response.Status == http.StatusOK:
		return nil
	case response.Status == http.StatusConflict:
		return fmt.Errorf("%s: POST %s: %w: %s", to.Name, a.Path, ErrRejected, response.Body)
	case response.Status != http.StatusServiceUnavailable: // 503 means that the command was not applied
		a.MaybeApplied = true
	}
	return fmt.Errorf("%s: POST %s: %d %.200s", to.Name, a.Path, response.Status, response.Body)
}

// LiftThrottle lets moves copy at any rate. It uses HTTP, because the name of the command depends on the release.
func (c *Cluster) LiftThrottle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	command := &AdminCommand{Path: "/v1/rebalance", Body: `{"throttle": 0}`}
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
