package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/kubezone"
)

// kubernetesZoneCommand runs in the init container of the Helm chart's nodes. Looking the zone up there means that
// the node itself holds no Kubernetes token and can restart while the API server is down.
type kubernetesZoneCommand struct {
	Machine string `arg:"" help:"Name of the machine in Kubernetes."`
	File    string `arg:"" help:"File to write, for holdfast node --config."`
}

const zoneLookupTimeout = 30 * time.Second

// Run writes the configuration file, which is empty if the machine is not labelled with a zone.
func (c *kubernetesZoneCommand) Run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, zoneLookupTimeout)
	defer cancel()

	server := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	zone, err := kubezone.Lookup(ctx, server, os.DirFS(kubezone.AccountDir), c.Machine)
	if err != nil {
		return fmt.Errorf("look up the zone of %s: %w; the chart's value zones.lookup=false skips this step",
			c.Machine, err)
	}

	var config []byte
	if zone != "" {
		config = fmt.Appendf(nil, "zone: %q\n", zone)
	}
	return os.WriteFile(c.File, config, 0o600) //nolint:gosec // the operator names the file
}
