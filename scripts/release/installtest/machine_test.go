package installtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// newDebian installs a minimal Debian with systemd and further packages into a directory. Release, mirror and proxies are this machine's.
func newDebian(t *testing.T, packages ...string) (root string) {
	t.Helper()
	sources := run(t, shell(`. /etc/os-release; apt-get indextargets --format '$(RELEASE) $(REPO_URI)' 'Label: Debian' "Codename: $VERSION_CODENAME"`))
	source := strings.Fields(sources)
	if len(source) < 2 {
		t.Fatal("apt knows no mirror of Debian: run the test on Debian, after apt-get update")
	}
	root = filepath.Join(t.TempDir(), "debian")
	run(t, shell(`
		apt-config dump Acquire::http Acquire::https Acquire::Check-Date Acquire::Check-Valid-Until >"$1.conf"
		mmdebstrap --variant=apt --include="systemd,rpm,$4" --aptopt="$1.conf" --dpkgopt=force-unsafe-io \
			"$2" "$1" "deb $3 $2 main"`, root,
		source[0], source[1], strings.Join(packages, ",")))
	return root
}

// machine is a copy of a Debian root with a running systemd.
type machine struct {
	*process
	root string
}

// startSystemd follows https://systemd.io/CONTAINER_INTERFACE. systemd gets a cgroup of its own, no
// hardware, and a read-only view of the kernel's settings.
const startSystemd = `
	echo 0 >"$2/cgroup.procs"
	mount --bind "$1" "$1"
	cd "$1"
	mount -t proc proc proc
	mount --bind -o ro proc/sys proc/sys
	mount -t sysfs -o ro sysfs sys
	mount -t tmpfs -o mode=755 tmpfs dev
	cp -a /dev/{null,zero,full,random,urandom,tty} dev
	mkdir dev/pts
	mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
	ln -s pts/ptmx dev/ptmx
	pivot_root . mnt
	hash -r
	umount --lazy /mnt
	exec unshare --cgroup sh -ec '
		mount -t cgroup2 cgroup2 /sys/fs/cgroup
		exec setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-sys_boot,-syslog,-audit_control,-audit_read \
			env -i container=holdfast-test /lib/systemd/systemd'`

func startMachine(t *testing.T, debian string, n network, host int) machine {
	t.Helper()
	m := machine{root: filepath.Join(t.TempDir(), "root")}
	run(t, exec.Command("cp", "-a", debian, m.root))

	parent := run(t, shell(`echo "$(findmnt -n --first-only -t cgroup2 -o TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)"`))
	cgroup, err := os.MkdirTemp(parent, "holdfast-test")
	check(t, err)
	check(t, os.Chmod(cgroup, 0o755))
	t.Cleanup(func() { // threads can remain in a cgroup for a moment after their process has exited
		succeeds(t, func() *exec.Cmd { return exec.Command("find", cgroup, "-type", "d", "-delete") })
	})

	m.process = n.start(t, host, startSystemd, m.root, cgroup)
	// Until systemd runs, a command would enter the test's own root, and might reach that machine's systemd.
	eventually(t, func() error {
		if name := readFile(t, "/proc", fmt.Sprint(m.cmd.Process.Pid), "comm"); name != "systemd\n" {
			return fmt.Errorf("the first process is %s", name)
		}
		return nil
	})
	m.await(t, "systemctl is-active multi-user.target", "active")

	t.Cleanup(func() {
		if t.Failed() {
			journal, err := try(m.shell("journalctl --no-pager --lines 40 --unit 'holdfast-*'"))
			t.Logf("journal of %s: %v\n%s", address(host), err, journal)
		}
	})
	return m
}

// shell returns a script that root runs in its home directory on the machine.
func (m machine) shell(script string) *exec.Cmd {
	cmd := m.enter(nil, shell("cd\n"+script).Args...)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive"}
	return cmd
}

// prints returns an error unless a script succeeds and prints want.
func (m machine) prints(script, want string) error {
	got, err := try(m.shell(script))
	if err == nil && got != want {
		err = fmt.Errorf("%s: got %q, want %q", script, got, want)
	}
	return err
}

func (m machine) await(t *testing.T, script, want string) {
	t.Helper()
	eventually(t, func() error { return m.prints(script, want) })
}
