package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/holdfast-io/holdfast/transport"
)

// kubernetesManifest has only those fields of Kubernetes that docs/containers.md uses.
type kubernetesManifest struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name string }
	Spec       struct {
		ClusterIP                string `yaml:"clusterIP"`
		PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
		Selector                 map[string]any
		Ports                    []struct {
			Name string
			Port int
		}
		MaxUnavailable      int    `yaml:"maxUnavailable"`
		ServiceName         string `yaml:"serviceName"`
		Replicas            int
		PodManagementPolicy string `yaml:"podManagementPolicy"`
		Template            struct {
			Metadata struct{ Labels map[string]string }
			Spec     struct {
				TerminationGracePeriodSeconds int `yaml:"terminationGracePeriodSeconds"`
				Containers                    []container
			}
		}
		VolumeClaimTemplates []struct {
			Metadata struct{ Name string }
			Spec     map[string]any
		} `yaml:"volumeClaimTemplates"`
	}
}

type container struct {
	Name, Image  string
	Env          []map[string]any
	Args         []string
	Startup      httpProbe `yaml:"startupProbe"`
	Readiness    httpProbe `yaml:"readinessProbe"`
	Liveness     httpProbe `yaml:"livenessProbe"`
	VolumeMounts []struct {
		Name      string
		MountPath string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
}

type httpProbe struct {
	HTTPGet struct {
		Path string
		Port int
	} `yaml:"httpGet"`
	PeriodSeconds    int `yaml:"periodSeconds"`
	TimeoutSeconds   int `yaml:"timeoutSeconds"`
	FailureThreshold int `yaml:"failureThreshold"`
}

// composeFile has only those fields of a Compose file that docs/containers.md uses.
type composeFile struct {
	Coordinator any `yaml:"x-coordinator"`
	Node        any `yaml:"x-node"`
	Services    map[string]struct {
		Image       string
		Command     []string
		StopGrace   time.Duration `yaml:"stop_grace_period"`
		Ports       []string
		Volumes     []string
		HealthCheck struct {
			Test              []string
			Interval, Timeout time.Duration
			Retries           int
		} `yaml:"healthcheck"`
		DependsOn map[string]struct{ Condition string } `yaml:"depends_on"`
	}
	Volumes map[string]any
}

// decodeBlock decodes all documents in a YAML block of docs/containers.md. An unknown field is an error.
func decodeBlock[T any](t *testing.T, block int) (all []T) {
	t.Helper()
	page, err := os.ReadFile("../../docs/containers.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("got %d blocks of YAML, want 2: Kubernetes and Compose", len(blocks))
	}
	decoder := yaml.NewDecoder(bytes.NewReader(blocks[block][1]))
	decoder.KnownFields(true)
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
func TestKubernetesManifestsInDocs(t *testing.T) {
	t.Parallel()
	peers, sets := map[string]bool{}, 0
	all := decodeBlock[kubernetesManifest](t, 0)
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
		line := mustParse(t, strings.Split(strings.ReplaceAll(strings.Join(c.Args, "\n"), "$(POD)", m.Metadata.Name+"-0"), "\n"))
		http, named := line.Coordinator.HTTPAddr, line.Coordinator.InitialCluster
		if m.Metadata.Name == "node" {
			http, named = line.Node.HTTPAddr, map[string]string{}
			for _, c := range line.Node.Coordinators {
				named[c] = c
			}
			if needs := *line.Node.ShutdownDelay + line.Node.ShutdownTimeout; time.Duration(pod.TerminationGracePeriodSeconds)*time.Second < needs+5*time.Second {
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
		if c.VolumeMounts[0].Name != m.Spec.VolumeClaimTemplates[0].Metadata.Name || m.Spec.PodManagementPolicy != "Parallel" {
			t.Errorf("%s: got %+v, want matching volume names and parallel starts", m.Metadata.Name, m.Spec)
		}
	}
	if sets != 2 {
		t.Errorf("got %d StatefulSets, want 2: coordinators and nodes", sets)
	}
}

func TestComposeFileInDocs(t *testing.T) {
	t.Parallel()
	file := decodeBlock[composeFile](t, 1)[0]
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
		if probe.For != "startup" || probe.Timeout >= s.HealthCheck.Timeout || probe.Server[0] != "http://127.0.0.1"+strings.TrimPrefix(http, "0.0.0.0") {
			t.Errorf("%s: got health check %+v, want --for startup at its own address within the timeout", name, probe)
		}
		for other, after := range s.DependsOn {
			if _, ok := file.Services[other]; !ok || after.Condition != "service_healthy" {
				t.Errorf("%s depends on %s (%s), want a service and service_healthy", name, other, after.Condition)
			}
		}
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
	for _, err := range []error{
		line.Coordinator.validate(orLocal(line.Coordinator.HTTPAddr), orLocal(line.Coordinator.PeerAddr)),
		line.Node.validate(orLocal(line.Node.HTTPAddr), orLocal(line.Node.PeerAddr)),
		transport.CheckExposure(nil, line.Coordinator.Insecure, line.Coordinator.HTTPAddr, line.Coordinator.PeerAddr),
		transport.CheckExposure(nil, line.Node.Insecure, line.Node.HTTPAddr, line.Node.PeerAddr),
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
