package installtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

const (
	units = "holdfast-coordinator holdfast-node"
	// restarts prints how often systemd has restarted each server.
	restarts = "for unit in " + units + "; do systemctl show --value -p NRestarts $unit; done | xargs"
	// client has the flags for a command at machine 1.
	client = " --certs-dir client --server 10.0.0.1:7070"
)

// Three machines follow docs/operate/install.md: with the deb, the rpm and the archive. Their systemd runs
// the units with all restrictions.
func TestInstallationWithSystemd(t *testing.T) {
	t.Parallel()
	debian := newDebian(t)
	n := newNetwork(t)
	rpmArch := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]
	forThisMachine := strings.NewReplacer("amd64", runtime.GOARCH, "x86_64", rpmArch, "apt install", "apt install -y",
		"dnf install", "rpm --install --nodeps") // Debian's files are not in rpm's database
	var machines []machine
	for i, way := range []struct{ file, commands string }{
		{"*_" + runtime.GOARCH + ".deb", "apt install"}, {"*." + rpmArch + ".rpm", "dnf install"}, {"*_linux_" + runtime.GOARCH + ".tar.gz", "tar -xzf"},
	} {
		m := startMachine(t, debian, n, i+1)
		run(t, exec.Command("cp", distFile(t, way.file), filepath.Join(m.root, "root")))
		run(t, m.shell(forThisMachine.Replace(documented(t, "install.md", way.commands))))
		check(t, m.prints("systemd-analyze verify holdfast-coordinator.service holdfast-node.service 2>&1", ""))
		machines = append(machines, m)
	}
	deb := machines[0]
	rpm := machines[1]
	archive := machines[2]
	startServers(t, machines)
	succeeds(t, func() *exec.Cmd { return deb.shell(documented(t, "install.md", "holdfast status")) })
	run(t, deb.shell("holdfast put greeting hello"+client))
	check(t, deb.prints("holdfast get greeting --certs-dir client --server 10.0.0.3:7070", "hello"))

	for _, m := range machines {
		checkRestrictions(t, m)
	}
	checkRestartRules(t, archive)
	checkUpgrade(t, deb, "apt install -y --reinstall ./*.deb")
	checkUpgrade(t, rpm, "rpm --reinstall --nodeps ./*.rpm")
	checkRemoval(t, rpm, "rpm --erase holdfast")
	checkRemoval(t, deb, "cp /etc/holdfast/holdfast.yaml .; apt purge -y holdfast")

	run(t, deb.shell("apt install -y ./*.deb; cp holdfast.yaml /etc/holdfast; systemctl start "+units))
	deb.await(t, "holdfast get greeting"+client, "hello")
}

// startServers creates the certificates on the first machine, and follows the steps on each.
func startServers(t *testing.T, machines []machine) {
	t.Helper()
	run(t, machines[0].shell(documented(t, "security.md", "holdfast cert create-ca")+documented(t, "security.md", "for i in 1 2 3")))
	for i, m := range machines {
		number := fmt.Sprint(i + 1)
		if i > 0 {
			run(t, shell(`mv "$1"/root/[cn]$3 "$2/root"`, machines[0].root, m.root, number))
		}
		run(t, m.shell(strings.NewReplacer("c1", "c"+number, "n1", "n"+number).Replace(documented(t, "install.md", "mv c1"))))
		run(t, m.shell(`sed -i -E 's/(id: [cn]|-addr: 10.0.0.)1/\1`+number+`/; s/# audit-log/audit-log/' /etc/holdfast/holdfast.yaml`))
		// A system call that the filter denies now kills the server, so the count of restarts shows it.
		run(t, m.shell(`
			mkdir /etc/systemd/system/holdfast-.service.d
			printf '[Service]\nSystemCallErrorNumber=\n' >/etc/systemd/system/holdfast-.service.d/strict.conf
			systemctl daemon-reload`))
		run(t, m.shell(documented(t, "install.md", "systemctl enable")))
	}
}

// checkRestrictions checks that the servers are confined, and that they survive a reload.
func checkRestrictions(t *testing.T, m machine) {
	t.Helper()
	for unit := range strings.FieldsSeq(units) {
		proc := "/proc/$(systemctl show --value -p MainPID " + unit + ")"
		check(t, m.prints("stat -c %U "+proc, "holdfast"))
		check(t, m.prints(`grep -E '^(CapBnd|NoNewPrivs|Seccomp):' `+proc+`/status | cut -f2 | xargs`, "0000000000000000 1 2"))
		check(t, m.prints("test -w "+proc+"/root/etc/holdfast/node || echo read-only", "read-only"))
		check(t, m.prints("systemctl show --value -p SystemCallErrorNumber "+unit, "2147483646")) // the number that means kill
		run(t, m.shell("systemctl reload "+unit))
		m.await(t, "journalctl -u "+unit+" | grep -c 'log level reloaded'", "1")
	}
	check(t, m.prints(restarts, "0 0"))
}

// checkRestartRules checks that systemd restarts killed servers, but no node that exits with 7 or 8.
func checkRestartRules(t *testing.T, m machine) {
	t.Helper()
	run(t, m.shell("systemctl kill --signal=KILL "+units))
	m.await(t, restarts, "1 1")
	const override = "/run/systemd/system/holdfast-node.service.d"
	for code, state := range map[int]string{2: "auto-restart", 7: "failed", 8: "failed"} {
		run(t, m.shell(fmt.Sprintf(`
			systemctl stop holdfast-node
			mkdir -p %[1]s
			printf '[Service]\nExecStart=\nExecStart=/bin/sh -c "exit %[2]d"\n' >%[1]s/exit.conf
			systemctl daemon-reload
			systemctl start --no-block holdfast-node`, override, code)))
		m.await(t, "systemctl show -p ExecMainStatus -p SubState holdfast-node | sort | xargs", fmt.Sprintf("ExecMainStatus=%d SubState=%s", code, state))
	}
	run(t, m.shell("rm -r "+override+"; systemctl daemon-reload; systemctl restart holdfast-node"))
	succeeds(t, func() *exec.Cmd {
		return m.shell("holdfast wait-ready --certs-dir /etc/holdfast/node --server 10.0.0.3:7070")
	})
}

// checkUpgrade checks that a new package leaves the servers and their configuration alone.
func checkUpgrade(t *testing.T, m machine, upgrade string) {
	t.Helper()
	const state = "systemctl show -p MainPID -p UnitFileState " + units + "; cat /etc/holdfast/holdfast.yaml"
	before := run(t, m.shell(state))
	run(t, m.shell(upgrade))
	check(t, m.prints(state, before))
}

// checkRemoval checks that the servers stop without a failure, and that their data and its owner stay.
func checkRemoval(t *testing.T, m machine, remove string) {
	t.Helper()
	check(t, m.prints(restarts, "0 0"))
	run(t, m.shell(remove))
	m.await(t, `journalctl | grep -cE 'holdfast-(node|coordinator).service: Deactivated successfully'`, "2")
	check(t, m.prints("find /usr /etc/systemd -name 'holdfast*' -not -name holdfast-.service.d", ""))
	check(t, m.prints("cd /var/lib/holdfast; stat -c '%U %a' node node/store.json coordinator/member.json /etc/holdfast/node/node.key | xargs",
		"holdfast 700 holdfast 600 holdfast 600 holdfast 600"))
}
