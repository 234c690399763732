package installtest

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
)

const console = "http://127.0.0.1:7070"

// The cluster accepts a write as soon as its health checks pass. After down and up, the
// containers have other addresses, and the key is still there.
func testCompose(t *testing.T, image unpackedImage) {
	project := loadCompose(t)
	n := newNetwork(t)
	volumes := map[string]string{}
	for _, service := range project.Services {
		volumes[service.Volumes[0].Source] = image.newVolume(t, service.Volumes[0].Target)
	}
	first := composeUp(t, project, image, n, volumes, 1)
	n.wantResponse(t, first.published, "PUT", console+"/v1/kv/greeting", "hello", "")
	n.wantResponse(t, first.published, "GET", console+"/", "", "<title>")
	succeeds(t, func() *exec.Cmd { return first.containers["n1"].command("holdfast", "status") })
	stop(t, first.grace)

	second := composeUp(t, project, image, n, volumes, 101)
	n.wantResponse(t, second.published, "GET", console+"/v1/kv/greeting", "", "hello")
	if got := run(t, second.containers["n3"].command("holdfast", "get", "greeting")); got != "hello" {
		t.Errorf("got %q at n3, want hello", got)
	}
}

// loadCompose validates the file as Compose does, and checks what the containers of the test cannot show.
func loadCompose(t *testing.T) *types.Project {
	t.Helper()
	options, err := cli.NewProjectOptions([]string{filepath.Join(repository, "scripts/deploy/compose.yaml")})
	check(t, err)
	project, err := options.LoadProject(t.Context())
	check(t, err)
	if len(project.Services) != 6 || len(project.Volumes) != 6 {
		t.Fatalf("got %d services and %d volumes, want 6 of each", len(project.Services), len(project.Volumes))
	}

	var contexts []string
	for name, s := range project.Services {
		if s.Build != nil {
			contexts = append(contexts, s.Build.Context)
		}
		if s.Image != imageName || (s.PullPolicy != types.PullPolicyNever && s.PullPolicy != types.PullPolicyBuild) {
			t.Errorf("%s: got the image %s with the policy %q, want %s and no pull", name, s.Image, s.PullPolicy, imageName)
		}

		if !s.ReadOnly {
			t.Errorf("%s: got a writable root, want a read-only one", name)
		}
		if s.User != "" {
			t.Errorf("%s: got the user %q, want the image's user", name, s.User)
		}
		if !slices.Equal(s.CapDrop, []string{"ALL"}) {
			t.Errorf("%s drops the capabilities %q, want ALL", name, s.CapDrop)
		}

		if len(s.Volumes) != 1 {
			t.Fatalf("%s: got %d volumes, want 1", name, len(s.Volumes))
		}
		if got := s.Volumes[0].Type; got != types.VolumeTypeVolume {
			t.Fatalf("%s: got a volume of the type %q, want a named volume", name, got)
		}

		for _, port := range s.Ports {
			if port.HostIP != "127.0.0.1" {
				t.Errorf("%s publishes %s at %q, but has no access control: want 127.0.0.1", name, port.Published, port.HostIP)
			}
		}
	}

	if !slices.Equal(contexts, []string{repository}) {
		t.Errorf("got builds in %q, want one in the repository's root", contexts)
	}
	return project
}

type composeCluster struct {
	containers map[string]*container
	grace      map[*container]time.Duration
	published  string // the address to which the engine forwards the console's port
}

// composeUp is docker compose up --wait. The containers get the addresses from firstHost on.
func composeUp(t *testing.T, project *types.Project, image unpackedImage, n network, volumes map[string]string, firstHost int) composeCluster {
	t.Helper()
	names := map[string]int{}
	for i, name := range project.ServiceNames() {
		names[name] = firstHost + i
	}
	cluster := composeCluster{containers: map[string]*container{}, grace: map[*container]time.Duration{}}
	for name, s := range project.Services {
		c := image.start(t, n, containerSpec{
			host: names[name], names: names, args: s.Command, env: s.Environment.ToMapping().Values(),
			volume: volumes[s.Volumes[0].Source], mountPath: s.Volumes[0].Target,
		})
		cluster.containers[name] = c
		cluster.grace[c] = time.Duration(*s.StopGracePeriod)
		for _, port := range s.Ports {
			if "http://"+net.JoinHostPort(port.HostIP, port.Published) == console {
				cluster.published = fmt.Sprint(address(names[name]), ":", port.Target)
			}
		}
	}
	for name, c := range cluster.containers {
		succeeds(t, func() *exec.Cmd { return c.healthCheck(t, project.Services[name].HealthCheck.Test) })
	}
	return cluster
}
