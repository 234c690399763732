package installtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
)

// imageName is what the Compose file and the manifests call the image.
const imageName = "holdfast:latest"

func TestImage(t *testing.T) {
	t.Parallel()
	image := unpack(t, buildImage(t, repository, debianRoots))
	for name, test := range map[string]func(*testing.T, unpackedImage){
		"health check": testHealthCheck, "compose": testCompose, "dev": testDev, "dev with a name": testDevWithName,
		"dev as another user": testDevAsAnotherUser,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, image)
		})
	}
}

// The image's own check passes for a node without coordinators, and fails if no server listens.
func testHealthCheck(t *testing.T, image unpackedImage) {
	c := image.start(t, newNetwork(t), containerSpec{
		host: 1, volume: image.newVolume(t, "/data"), mountPath: "/data",
		args: []string{"node", "--id=n1", "--data-dir=/data/holdfast", "--coordinators=127.0.0.1:7081"},
	})
	if image.Healthcheck == nil {
		t.Fatal("the image has no health check")
	}

	succeeds(t, func() *exec.Cmd { return c.healthCheck(t, image.Healthcheck.Test) })
	status := readFile(t, "/proc", fmt.Sprint(c.cmd.Process.Pid), "status")
	if strings.Contains(status, "\nUid:\t0\t") || !strings.Contains(status, "Name:\tholdfast\n") {
		t.Errorf("got the process\n%s\nwant holdfast, not as root", status)
	}

	c.env = append(c.env, "HOLDFAST_SERVER=127.0.0.1:7080")
	if _, err := try(c.healthCheck(t, image.Healthcheck.Test)); err == nil {
		t.Error("the health check passed at an address without a server")
	}

	if !strings.Contains(readFile(t, image.root, "usr/share/doc/holdfast/THIRD-PARTY-LICENSES"), "github.com/hashicorp/raft@") {
		t.Error("the image lacks the licences of its modules")
	}
}

// The first command of containers.md serves clients outside the container. It keeps its data in /tmp, which needs no
// flag of the engine.
func testDev(t *testing.T, image unpackedImage) {
	_, args, _ := strings.Cut(documented(t, "containers.md", "docker run"), " holdfast ")
	n := newNetwork(t)
	c := image.start(t, n, containerSpec{host: 1, volume: image.newVolume(t, "/data"), mountPath: "/data", args: strings.Fields(args)})
	succeeds(t, func() *exec.Cmd { return c.healthCheck(t, image.Healthcheck.Test) })
	succeeds(t, func() *exec.Cmd { return c.command("holdfast", "status") })

	// The client uses a service name, and a port that is mapped to another number.
	server := address(1) + ":7070"
	n.wantResponse(t, server, "PUT", "http://kv:8080/v1/kv/greeting", "hello", "")
	n.wantResponse(t, server, "GET", "http://kv:8080/", "", "<title>")
	if got := askRedis(t, n, address(1), 6379, "GET greeting"); !strings.Contains(got, "hello") {
		t.Errorf("GET greeting: got %q, want hello", got)
	}

	// The addresses that the servers advertise lead nowhere from here.
	run(t, n.shell(`export HOLDFAST_SERVER=$2; "$1" status; "$1" moves pause; "$1" moves`, filepath.Join(image.root, "bin/holdfast"), server))
	if conn, err := n.dial(address(1) + ":7071"); err == nil {
		conn.Close()
		t.Error("a peer port is open")
	}

	run(t, c.command("holdfast", "export", "--snapshot"))
	stop(t, map[*container]time.Duration{c: time.Minute})
}

// With its service name as the address, holdfast dev sends clients of Redis Cluster to that name.
func testDevWithName(t *testing.T, image unpackedImage) {
	n := newNetwork(t)
	c := image.start(t, n, containerSpec{
		host: 1, names: map[string]int{"kv": 1}, volume: image.newVolume(t, "/data"), mountPath: "/data",
		args: []string{"dev", "--listen", "kv"}, env: []string{"HOLDFAST_SERVER=kv:7070"},
	})
	succeeds(t, func() *exec.Cmd { return c.command("holdfast", "status") })
	if got := askRedis(t, n, address(1), 16380, "CLUSTER NODES"); !strings.Contains(got, " kv:16380@") {
		t.Errorf("CLUSTER NODES: got %q, want kv:16380", got)
	}
}

// With docker run --user, and on OpenShift, the process does not own /tmp.
func testDevAsAnotherUser(t *testing.T, image unpackedImage) {
	image.uid = 1000123
	image.gid = 0

	c := image.start(t, newNetwork(t), containerSpec{
		host: 1, volume: image.newVolume(t, "/data"), mountPath: "/data", args: []string{"dev"},
	})

	succeeds(t, func() *exec.Cmd { return c.command("holdfast", "put", "greeting", "hello") })
}

// askRedis sends a command from outside the containers, and returns the raw replies to it and to QUIT.
func askRedis(t *testing.T, n network, host string, port int, command string) string {
	t.Helper()
	const script = `exec 3<>"/dev/tcp/$1/$2"; printf '%s\r\nQUIT\r\n' "$3" >&3; timeout 60 cat <&3`
	return run(t, n.shell(script, host, fmt.Sprint(port), command))
}

// unpackedImage is an image whose layers are extracted into a directory.
type unpackedImage struct {
	v1.Config
	root     string
	uid, gid int
}

func unpack(t *testing.T, image v1.Image) unpackedImage {
	t.Helper()
	file, err := image.ConfigFile()
	check(t, err)
	u := unpackedImage{Config: file.Config, root: filepath.Join(t.TempDir(), "root")}
	u.uid, u.gid = parseOwner(t, u.User)
	layers := mutate.Extract(image)
	defer layers.Close()
	// An engine adds /proc and /etc/hosts.
	extract := shell(`umask 022; mkdir "$1"; cd "$1"; tar -x --numeric-owner; mkdir -p proc etc; touch etc/hosts`, u.root)
	extract.Stdin = layers
	run(t, extract)
	return u
}

// newVolume returns a directory that begins as a copy of the image's, as a named volume of Docker does.
func (u unpackedImage) newVolume(t *testing.T, path string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "volume")
	run(t, exec.Command("cp", "-a", filepath.Join(u.root, path), dir))
	return dir
}

type containerSpec struct {
	host              int            // see address
	names             map[string]int // the host of each name
	args, env         []string
	volume, mountPath string
}

type container struct {
	*process
	image unpackedImage
	env   []string
}

// start runs the image in a chroot, as its user and without privileges. Only the volumes are writable.
func (u unpackedImage) start(t *testing.T, n network, spec containerSpec) *container {
	t.Helper()
	hosts := filepath.Join(t.TempDir(), "hosts")
	lines := "127.0.0.1 localhost\n"
	for name, host := range spec.names {
		lines += address(host) + " " + name + "\n"
	}
	check(t, os.WriteFile(hosts, []byte(lines), 0o644))

	c := &container{image: u, env: slices.Concat(u.Env, spec.env)}
	unshare, err := exec.LookPath("unshare")
	check(t, err)
	anonymous := ""
	for path := range u.Volumes {
		anonymous += fmt.Sprintf("mount --bind %q \"$1\"%q\n", u.newVolume(t, path), path)
	}

	c.process = n.start(t, spec.host, `
		mount --bind -o ro "$1" "$1"
		`+anonymous+`
		mount -t proc proc "$1/proc"
		mount --bind -o ro "$2" "$1/etc/hosts"
		mount --bind "$3" "$1$4"
		shift 4
		exec setpriv --no-new-privs env -i "$@"`,
		slices.Concat([]string{u.root, hosts, spec.volume, spec.mountPath}, c.env,
			[]string{unshare, "--root", u.root, "--wd", u.WorkingDir}, u.userFlags(), u.Entrypoint, spec.args)...)
	return c
}

// userFlags are the flags of unshare and nsenter for the image's user.
func (u unpackedImage) userFlags() []string {
	return []string{fmt.Sprint("--setuid=", u.uid), fmt.Sprint("--setgid=", u.gid)}
}

// command is docker exec.
func (c *container) command(args ...string) *exec.Cmd {
	cmd := c.enter(c.image.userFlags(), args...)
	cmd.Env = c.env
	return cmd
}

func (c *container) healthCheck(t *testing.T, test []string) *exec.Cmd {
	t.Helper()
	if len(test) < 2 || test[0] != "CMD" {
		t.Fatalf("got the health check %q, want CMD: the image has no shell", test)
	}
	return c.command(test[1:]...)
}

// stop sends SIGTERM to all containers. Each must exit cleanly within its grace period.
func stop(t *testing.T, grace map[*container]time.Duration) {
	t.Helper()
	began := time.Now()
	for c := range grace {
		check(t, c.cmd.Process.Signal(syscall.SIGTERM))
	}
	for c, period := range grace {
		select {
		case <-c.exited:
		case <-time.After(time.Until(began.Add(period))):
			t.Fatalf("a container still runs %v after SIGTERM", period)
		}
		if !c.cmd.ProcessState.Success() {
			t.Errorf("after SIGTERM: %v", c.cmd.ProcessState)
		}
	}
}
