package installtest

import (
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

const (
	units = "holdfast-coordinator holdfast-node"
	// restarts prints how often systemd has restarted each server.
	restarts = "for unit in " + units + "; do systemctl show --value -p NRestarts $unit; done | xargs"
)

// users contains the user of each server.
var users = map[string]string{"node": "holdfast", "coordinator": "holdfast-coordinator"}

// forThisMachine adapts the documented commands.
var forThisMachine = strings.NewReplacer("amd64", runtime.GOARCH, "apt install", "apt install -y")

// A computer and four machines follow docs/operate/install.md. Three have the deb, and the one that is added later has the rpm.
// The reinstalled one has the archive. Their systemd runs the units with all restrictions.
func TestInstallationWithSystemd(t *testing.T) {
	t.Parallel()
	site := newSite(t, repository)
	admin := site.admin
	machines := site.takeTenSteps(t)

	run(t, admin.shell("holdfast status; holdfast put greeting hello"))
	check(t, admin.prints("holdfast get greeting --server 10.0.0.3:7070", "hello"))
	for _, m := range machines {
		check(t, m.prints("systemd-analyze verify holdfast-coordinator.service holdfast-node.service 2>&1", ""))
		checkRestrictions(t, m)
	}

	site.checkSystemCalls(t, machines)

	deb := machines[0]
	checkCommandsOnServer(t, deb)
	site.checkRenewal(t, deb)
	rpm := site.addWithRPM(t)

	checkRestartRules(t, machines[2])
	checkUpgrade(t, deb, "apt install -y --reinstall ./*.deb")
	checkUpgrade(t, rpm, "rpm --reinstall --nodeps ./*.rpm")
	site.reinstallWithArchive(t, machines[2])
	site.checkSingleMachine(t)

	checkRemoval(t, rpm, "rpm --erase holdfast", "node")
	checkRemoval(t, deb, "apt purge -y holdfast", "node", "coordinator")
	run(t, deb.shell("apt install -y ./*.deb; systemctl start "+units))
	admin.await(t, "holdfast get greeting --server 10.0.0.1:7070", "hello")
}

// site is a network with the administrator's computer, which has the files of make dist.
type site struct {
	debian  string
	network network
	admin   machine
}

// newSite gives the administrator the files that make dist has built in sources, and installs the deb.
func newSite(t *testing.T, sources string) site {
	t.Helper()
	s := site{debian: newDebian(t, "curl", "redis-tools"), network: newNetwork(t)}
	s.admin = startMachine(t, s.debian, s.network, 100)
	run(t, shell(`cp "$1"/bin/dist/*.{deb,rpm,tar.gz} "$2/root"`, sources, s.admin.root))
	run(t, s.admin.shell(forThisMachine.Replace(documented(t, "install.md", "apt install"))))
	return s
}

// startServer starts a machine without Holdfast. A system call that the units' filter denies kills a server
// there, so the count of restarts shows it.
func (s site) startServer(t *testing.T, host int) machine {
	t.Helper()
	m := startMachine(t, s.debian, s.network, host)
	run(t, m.shell(`
		mkdir /etc/systemd/system/holdfast-.service.d
		printf '[Service]\nSystemCallErrorNumber=\n' >/etc/systemd/system/holdfast-.service.d/strict.conf`))
	return m
}

// copy stands in for scp, because the machines run no SSH server. files are words for a shell.
func (s site) copy(t *testing.T, files string, to machine) {
	t.Helper()
	run(t, shell(`cd "$1/root"; cp --parents `+files+` "$2/root"`, s.admin.root, to.root))
}

// takeTenSteps runs every command of the page's numbered steps, and counts them.
func (s site) takeTenSteps(t *testing.T) (machines []machine) {
	t.Helper()
	_, page, _ := strings.Cut(readFile(t, repository, "docs/operate/install.md"), "\n## ")
	page, _, _ = strings.Cut(page, "\n## ")
	var commands []string
	for _, m := range regexp.MustCompile(`(?m)^ {4,}(.+)$`).FindAllStringSubmatch(page, -1) {
		commands = append(commands, regexp.MustCompile(`&&|;`).Split(forThisMachine.Replace(m[1]), -1)...)
	}
	if numbered := regexp.MustCompile(`(?m)^\d+\. `).FindAllString(page, -1); len(numbered) != len(commands) {
		t.Fatalf("got %d steps with the commands %q, want one command in each", len(numbered), commands)
	}

	t.Log(run(t, s.admin.shell(commands[0])))
	steps := 1
	output := ""
	for host := 1; host <= 3; host++ {
		m := s.startServer(t, host)
		for _, command := range commands[1:] {
			steps++
			command = strings.NewReplacer("n1", fmt.Sprint("n", host), address(1), address(host)).Replace(command)
			if files, isCopy := strings.CutPrefix(command, "scp "); isCopy {
				s.copy(t, strings.TrimSuffix(files, "root@"+address(host)+":"), m)
			} else {
				output = run(t, m.shell(command))
			}
		}
		t.Log(output)
		machines = append(machines, m)
	}

	if steps > 10 || !strings.Contains(output, "\nHealthy") {
		t.Fatalf("got %d steps, want at most 10, and a healthy cluster after the last", steps)
	}
	return machines
}

// wantError checks that a script fails, and says why.
func (m machine) wantError(t *testing.T, script, want string) {
	t.Helper()
	if _, err := try(m.shell(script)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", script, err, want)
	}
}

func checkCommandsOnServer(t *testing.T, m machine) {
	t.Helper()
	run(t, m.shell("holdfast status; holdfast bundle install shop-n1.tar"))
	m.wantError(t, "setpriv --reuid 65534 --regid 65534 --clear-groups holdfast status", "run the command as root")
	m.wantError(t, "holdfast get greeting", "requires a token")
	check(t, m.prints("find /etc/holdfast -type f -printf '%u %m\\n' | sort | uniq -c | xargs",
		"3 holdfast 600 3 holdfast-coordinator 600 1 root 644"))
	check(t, m.prints("systemctl is-enabled "+units+" | xargs", "enabled enabled"))
}

// checkRenewal checks that running servers take new certificates.
func (s site) checkRenewal(t *testing.T, m machine) {
	t.Helper()
	create, install, _ := strings.Cut(strings.TrimSpace(documented(t, "security.md", "holdfast bundle create shop --renew")), "\n")
	run(t, s.admin.shell(create+"\nholdfast bundle install --renew renewed/shop-admin.tar"))
	s.copy(t, "renewed/shop-n1.tar shop-n2.tar", m)
	m.wantError(t, "holdfast bundle install shop-n2.tar", "does not have that address")
	m.wantError(t, "holdfast bundle install renewed/shop-n1.tar", "use --renew")
	run(t, m.shell(install))
	m.await(t, "journalctl -u 'holdfast-*' | grep -c 'certificates reloaded'", "2")
	checkSeparation(t, m)
	s.admin.await(t, "holdfast get greeting --server 10.0.0.1:7070", "hello")
}

// addWithRPM adds a fourth machine.
func (s site) addWithRPM(t *testing.T) machine {
	t.Helper()
	m := s.startServer(t, 4)
	run(t, s.admin.shell("holdfast bundle create shop "+address(4)))
	s.copy(t, "*."+map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]+".rpm shop-n4.tar", m)
	run(t, m.shell("rpm --install --nodeps ./*.rpm")) // Debian's files are not in rpm's database
	run(t, m.shell("holdfast bundle install shop-n4.tar"))
	s.admin.await(t, "holdfast status | grep -c 'is live'", "4")
	check(t, m.prints("systemctl is-enabled "+units+" | xargs", "disabled enabled"))
	return m
}

// reinstallWithArchive gives the third machine an empty disk and its old bundle. The cluster must stay the same one.
func (s site) reinstallWithArchive(t *testing.T, m machine) {
	t.Helper()
	const clusterID = "holdfast status | sed -n 's/,.*//; 1p'"
	before := run(t, s.admin.shell(clusterID+" || true"))
	run(t, m.shell("systemctl stop "+units))
	m.wantError(t, "holdfast status", "This machine's servers are not running")
	run(t, m.shell("apt purge -y holdfast; rm -r /etc/holdfast /var/lib/holdfast /var/log/holdfast"))
	run(t, m.shell("userdel holdfast; userdel holdfast-coordinator"))
	s.copy(t, "*_linux_"+runtime.GOARCH+".tar.gz", m)
	run(t, m.shell(forThisMachine.Replace(documented(t, "install.md", "tar -xzf"))))
	t.Log(run(t, m.shell("holdfast bundle install shop-n3.tar --timeout 5s")))
	succeeds(t, func() *exec.Cmd { return s.admin.shell("holdfast coordinators replace c3 10.0.0.3:7081") })
	m.await(t, clusterID, before)
	run(t, s.admin.shell("holdfast wait-ready"))
}

// checkSingleMachine checks that a bundle does not permit a single coordinator to bootstrap. The machine has a host name.
func (s site) checkSingleMachine(t *testing.T) {
	t.Helper()
	m := s.admin // it has the package
	const otherUser = "export XDG_CONFIG_HOME=/root/other\n"
	output := run(t,
		m.shell(otherUser+
			"echo 127.0.1.1 solo.example >>/etc/hosts; holdfast bundle create solo solo.example; holdfast bundle install solo-n1.tar"))
	m.wantError(t, otherUser+"holdfast wait-ready --timeout 5s", "is not in sync")
	_, bootstrap, found := strings.Cut(output, "run once on its machine: ")
	if !found {
		t.Fatalf("got %s, want the command that permits the bootstrap", output)
	}
	run(t, m.shell(otherUser+bootstrap+"; holdfast wait-ready"))
}

// checkRestrictions checks that the servers are confined, and that they survive a reload.
func checkRestrictions(t *testing.T, m machine) {
	t.Helper()
	checkSeparation(t, m)
	for server, user := range users {
		unit := "holdfast-" + server
		proc := "/proc/$(systemctl show --value -p MainPID " + unit + ")"
		check(t, m.prints("stat -c %U "+proc, user))
		check(t, m.prints(`grep -E '^(CapBnd|NoNewPrivs|Seccomp):' `+proc+`/status | cut -f2 | xargs`, "0000000000000000 1 2"))
		check(t, m.prints("test -w "+proc+"/root/etc/holdfast/node || echo read-only", "read-only"))
		check(t, m.prints("systemctl show --value -p SystemCallErrorNumber "+unit, "2147483646")) // the number that means kill
		run(t, m.shell("systemctl reload "+unit))
		m.await(t, "journalctl -u "+unit+" | grep -c 'log level reloaded'", "1")
	}
	check(t, m.prints(restarts, "0 0"))
}

// checkSystemCalls makes the servers use the system calls that their start does not need: those for the files of
// partitions, for reads beyond the page cache, for the workers of scripts, and for backups.
func (s site) checkSystemCalls(t *testing.T, machines []machine) {
	t.Helper()
	run(t, s.admin.shell(`{ seq -f '{"key":"files/%g","value":"v"}' 5000; echo '{"end":true}'; } | holdfast import`))

	// A node compacts only for an operator on its own machine.
	token := strings.TrimSpace(run(t, s.admin.shell("holdfast token create --role operator")))
	compact := "(umask 077; echo " + token + " >operator.token); holdfast compact --token-file operator.token"
	for _, m := range machines {
		run(t, m.shell(compact))
		run(t, m.shell("sync; find /var/lib/holdfast/node -type f -exec dd if={} iflag=nocache count=0 status=none ';'"))
	}

	check(t, s.admin.prints("holdfast list --prefix files/ | wc -l", "5000"))
	check(t, s.admin.prints(`
		holdfast role set scripts --grant read,write:files/ >/dev/null
		REDISCLI_AUTH=$(holdfast token create --role scripts 2>/dev/null) redis-cli --tls --cacert .config/holdfast/shop/ca.crt \
			-h 10.0.0.1 EVAL 'return redis.call("GET", KEYS[1])' 1 files/1`, "v"))
	run(t, s.admin.shell(`
		mkdir backups; holdfast backup init backups; holdfast backup create backups
		holdfast delete --prefix files/ --yes
		holdfast debug`))

	for _, m := range machines {
		run(t, m.shell(compact))
		check(t, m.prints(restarts, "0 0"))
	}
}

// checkSeparation checks that each server's process can read its own key, data and memory, but not those of the other.
func checkSeparation(t *testing.T, m machine) {
	t.Helper()
	const countReadable = `
		reader=$(systemctl show --value -p MainPID holdfast-$1)
		owner=$(systemctl show --value -p MainPID holdfast-$2)
		for path in /etc/holdfast/$2/node.key /var/{lib,log}/holdfast/$2 /proc/$owner/mem; do
			setpriv $(stat -c '--reuid %u --regid %g' /proc/$reader) --init-groups test ! -r $path || echo $path
		done | wc -l`
	for readerAndOwner, want := range map[string]string{
		"node node": "4", "node coordinator": "0", "coordinator coordinator": "4", "coordinator node": "0",
	} {
		check(t, m.prints("set "+readerAndOwner+countReadable, want))
	}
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
	run(t, m.shell("holdfast wait-ready"))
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
func checkRemoval(t *testing.T, m machine, remove string, servers ...string) {
	t.Helper()
	check(t, m.prints(restarts, "0 0"))
	run(t, m.shell(remove))
	check(t, m.prints("find /usr /etc/systemd -name '*holdfast*' -not -name holdfast-.service.d", ""))
	for _, server := range servers {
		m.await(t, "journalctl | grep -c 'holdfast-"+server+".service: Deactivated successfully'", "1")
		file := map[string]string{"node": "store.json", "coordinator": "member.json"}[server]
		check(t, m.prints(fmt.Sprintf("stat -c '%%U %%a' /var/lib/holdfast/%s{,/%s} /etc/holdfast/{%[1]s/node.key,holdfast.yaml} | xargs", server, file),
			fmt.Sprintf("%s 700 %[1]s 600 %[1]s 600 root 644", users[server])))
	}
}
