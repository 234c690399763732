package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/cmd/internal/memlimit"
	"github.com/holdfast-io/holdfast/transport"
)

// These tests give the files in scripts/deploy to the binary's own parser. make install-test and
// make kubernetes-test run them.
const deployDir = "../../scripts/deploy/"

// kubernetesManifest has the fields that must fit the servers' flags.
type kubernetesManifest struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		ServiceName         string `yaml:"serviceName"`
		Replicas            int
		PodManagementPolicy string `yaml:"podManagementPolicy"`
		Template            struct {
			Spec struct {
				TerminationGracePeriodSeconds int `yaml:"terminationGracePeriodSeconds"`
				Containers                    []container
			}
		}
	}
}

type container struct {
	Args      []string
	Env       []struct{ Name, Value string }
	Resources struct{ Requests, Limits map[string]string }
	Startup   httpProbe `yaml:"startupProbe"`
	Readiness httpProbe `yaml:"readinessProbe"`
	Liveness  httpProbe `yaml:"livenessProbe"`
}

type httpProbe struct {
	HTTPGet struct {
		Path string
		Port int
	} `yaml:"httpGet"`
	PeriodSeconds    int `yaml:"periodSeconds"`
	FailureThreshold int `yaml:"failureThreshold"`
}

// composeFile has the fields that must fit the servers' flags.
type composeFile struct {
	Services map[string]struct {
		Command     []string
		Environment map[string]string
		HealthCheck struct {
			Test    []string
			Timeout time.Duration
		} `yaml:"healthcheck"`
	}
}

func readDeployed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(deployDir + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// decodeDeployed decodes all documents of a YAML file.
func decodeDeployed[T any](t *testing.T, name string) (all []T) {
	t.Helper()
	decoder := yaml.NewDecoder(strings.NewReader(readDeployed(t, name)))
	for {
		var one T
		switch err := decoder.Decode(&one); {
		case errors.Is(err, io.EOF):
			return all
		case err != nil:
			t.Fatal(err)
		}
		all = append(all, one)
	}
}

// The command lines in the manifests are valid, the servers find each other, and the probes use
// addresses and paths that the servers have.
func TestKubernetesManifests(t *testing.T) {
	t.Parallel()
	peers := map[string]bool{}
	sets := 0
	all := decodeDeployed[kubernetesManifest](t, "kubernetes.yaml")
	for _, m := range all {
		for i := range m.Spec.Replicas {
			peers[fmt.Sprintf("%s-%d.%s", m.Metadata.Name, i, m.Spec.ServiceName)] = true
		}
	}

	for _, m := range all {
		if m.Kind != "StatefulSet" {
			continue
		}
		sets++
		pod := m.Spec.Template.Spec
		c := pod.Containers[0]
		for _, variable := range c.Env {
			if variable.Name == "HOLDFAST_CERTS_DIR" {
				c.Args = append(c.Args, "--certs-dir="+variable.Value)
			}
		}
		variables := strings.NewReplacer("$(POD)", m.Metadata.Name+"-0", "$(NAMESPACE)", "shop")
		line := mustParse(t, strings.Split(variables.Replace(strings.Join(c.Args, "\n")), "\n"))

		// Some network plugins ignore the NetworkPolicy, so only TLS keeps other pods out.
		if args := strings.Join(c.Args, " "); strings.Contains(args, "--insecure") || !strings.Contains(args, "--cluster-name=holdfast") {
			t.Errorf("%s: got the arguments %s, want TLS with the cluster name of the guide", m.Metadata.Name, args)
		}

		http := line.Coordinator.HTTPAddr
		named := line.Coordinator.InitialCluster
		if m.Metadata.Name == "node" {
			checkMemoryLimit(t, &line.Node, c)
			http = line.Node.HTTPAddr
			named = map[string]string{}
			for _, c := range line.Node.Coordinators {
				named[c] = c
			}

			needs := *line.Node.ShutdownDelay + line.Node.ShutdownTimeout
			if time.Duration(pod.TerminationGracePeriodSeconds)*time.Second < needs+5*time.Second {
				t.Errorf("got a grace period of %d s, but a node takes up to %v to shut down", pod.TerminationGracePeriodSeconds, needs)
			}
			// A probe without timeoutSeconds has one second.
			if notices := time.Duration(c.Readiness.FailureThreshold*c.Readiness.PeriodSeconds+1) * time.Second; notices > *line.Node.ShutdownDelay {
				t.Errorf("the readiness probe takes %v to fail, want at most the shutdown delay, %v", notices, *line.Node.ShutdownDelay)
			}
		}

		for _, address := range named {
			if host, _, _ := strings.Cut(address, ":"); !peers[host] {
				t.Errorf("%s refers to %s, which is not a pod", m.Metadata.Name, host)
			}
		}

		for path, p := range map[string]httpProbe{"/startupz": c.Startup, "/readyz": c.Readiness, "/livez": c.Liveness} {
			if p.HTTPGet.Path != path || !strings.HasSuffix(http, fmt.Sprint(":", p.HTTPGet.Port)) {
				t.Errorf("%s listens on %s, but has the probe %+v for %s", m.Metadata.Name, http, p.HTTPGet, path)
			}
		}
		if m.Spec.PodManagementPolicy != "Parallel" {
			t.Errorf("%s: got %+v, want parallel starts", m.Metadata.Name, m.Spec)
		}
	}

	if sets != 2 {
		t.Errorf("got %d StatefulSets, want 2: coordinators and nodes", sets)
	}
}

// checkMemoryLimit checks that a node on a large machine fits its container, with all script workers.
func checkMemoryLimit(t *testing.T, node *nodeCommand, c container) {
	t.Helper()
	limit := c.Resources.Limits["memory"]
	var gibibytes int64
	if _, err := fmt.Sscanf(limit, "%dGi", &gibibytes); err != nil || c.Resources.Requests["memory"] != limit {
		t.Fatalf("got the resources %+v, want a memory limit in Gi, and the same request", c.Resources)
	}
	config := node.config(slog.New(slog.DiscardHandler), nil)
	config.Executors = 8
	if err := memlimit.FitBudgets(&config, gibibytes<<30, node.ClusterSize); err != nil || config.Redis.ScriptWorkers != node.RedisScriptWorkers {
		t.Errorf("with a limit of %s: got %d script workers, %v; want %d", limit, config.Redis.ScriptWorkers, err, node.RedisScriptWorkers)
	}
}

func TestComposeFile(t *testing.T) {
	t.Parallel()
	file := decodeDeployed[composeFile](t, "compose.yaml")[0]
	if len(file.Services) != 6 {
		t.Errorf("got %d services, want 6", len(file.Services))
	}

	for name, s := range file.Services {
		line := mustParse(t, s.Command)
		if id := line.Node.ID + line.Coordinator.ID; id != name {
			t.Errorf("service %s has the ID %s, want the same", name, id)
		}

		if len(s.HealthCheck.Test) < 3 || s.HealthCheck.Test[1] != "holdfast" {
			t.Fatalf("%s: got health check %q, want one with holdfast", name, s.HealthCheck.Test)
		}
		probe := mustParse(t, s.HealthCheck.Test[2:]).WaitReady
		http := line.Coordinator.HTTPAddr
		if s.Command[0] == "node" {
			http = line.Node.HTTPAddr
		}
		server := cmp.Or(s.Environment["HOLDFAST_SERVER"], probe.Server[0])
		if probe.Timeout >= s.HealthCheck.Timeout || server != "127.0.0.1"+strings.TrimPrefix(http, "0.0.0.0") {
			t.Errorf("%s: got health check %+v at %s, want its own address, within the timeout", name, probe, server)
		}
	}
}

// The units' command lines are valid with a bundle's configuration file, and the node's unit fits
// its exit codes and its shutdown.
func TestSystemdUnits(t *testing.T) {
	t.Parallel()
	setting := func(server, name string) string {
		t.Helper()
		m := regexp.MustCompile(`(?m)^` + name + `=(.*)$`).FindStringSubmatch(readDeployed(t, "systemd/holdfast-"+server+".service"))
		if m == nil {
			t.Fatalf("the unit of the %s has no %s", server, name)
		}
		return m[1]
	}

	machine := newComputer(t, "shop 10.0.0.1").asMachine(t, "shop-n1.tar")
	parse := func(server string) *commandLine {
		t.Helper()
		command := strings.Replace(setting(server, "ExecStart"), bundle.MachineDir, filepath.Join(machine.root, "etc"), 1)
		line, err := parseArgs(t, strings.Fields(command)[1:]...)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := string(line.Node.DataDir+line.Coordinator.DataDir), "/var/lib/"+setting(server, "StateDirectory"); got != want {
			t.Errorf("%s: got the data directory %s, want %s", server, got, want)
		}
		return line
	}

	for server, want := range map[string]string{"node": nodeUser, "coordinator": coordinatorUser} {
		if got := setting(server, "User"); got != want {
			t.Errorf("%s: got the user %s, want %s, who owns its certificates", server, got, want)
		}
	}

	parse("coordinator")
	node := parse("node").Node
	if got, want := setting("node", "RestartPreventExitStatus"), fmt.Sprint(exitIncarnationRejected, exitNodeRemoved); got != want {
		t.Errorf("got no restart after the exit codes %s, want %s", got, want)
	}

	for _, name := range []string{"EnvironmentFile", "ReadWritePaths"} {
		if got := setting("node", name); !strings.HasPrefix(got, "-") {
			t.Errorf("got %s=%s, want a dash first: the node must start without its backup URL", name, got)
		}
	}

	needs := node.shutdownDelay() + node.ShutdownTimeout + 10*time.Second
	if got, err := time.ParseDuration(setting("node", "TimeoutStopSec")); err != nil || got < needs {
		t.Errorf("got TimeoutStopSec %v, %v; want at least %v", got, err, needs)
	}
}

// mustParse parses a command line that must be valid.
func mustParse(t *testing.T, args []string) *commandLine {
	t.Helper()
	line, err := parseArgs(t, args...)
	if err != nil {
		t.Fatalf("%q: %v", args, err)
	}

	for _, idle := range []*time.Duration{&line.Coordinator.HTTPIdleTimeout, &line.Node.HTTPIdleTimeout} {
		*idle = cmp.Or(*idle, time.Minute) // only the chosen command has its defaults
	}
	hasTLS := line.Coordinator.CertsDir != "" || line.Node.CertsDir != ""
	for _, err := range []error{
		line.Coordinator.validateAddresses(orLocal(line.Coordinator.HTTPAddr), orLocal(line.Coordinator.PeerAddr)),
		line.Node.validateAddresses(orLocal(line.Node.HTTPAddr), orLocal(line.Node.PeerAddr)),
		transport.CheckExposure(nil, hasTLS || line.Coordinator.Insecure, line.Coordinator.HTTPAddr, line.Coordinator.PeerAddr),
		transport.CheckExposure(nil, hasTLS || line.Node.Insecure, line.Node.HTTPAddr, line.Node.PeerAddr),
	} {
		if err != nil {
			t.Errorf("%q: %v", args, err)
		}
	}
	return line
}

// orLocal returns a valid address for the command that the command line does not have.
func orLocal(address string) string {
	if address == "" {
		return "localhost:0"
	}
	return address
}
