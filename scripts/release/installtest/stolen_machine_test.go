package installtest

import (
	"crypto/rand"
	"os/exec"
	"strings"
	"testing"
)

// The administrator follows "A stolen machine" in docs/operate/security.md, while that machine stays in the network.
func TestStolenMachine(t *testing.T) {
	t.Parallel()
	site := newSite(t, repository)
	admin := site.admin
	machines := site.takeTenSteps(t)
	stolen := machines[2]

	// Each command is retried on its own, as an operator would do during an election.
	follow := func(beginning string) {
		t.Helper()
		for line := range strings.Lines(strings.TrimSpace(documented(t, "security.md", beginning))) {
			succeeds(t, func() *exec.Cmd { return admin.shell(line) })
		}
	}
	const useBothKeys = `
		for server in node coordinator; do
			cd /etc/holdfast/$server
			curl -fs -o /dev/null --cacert ca.crt --cert node.crt --key node.key https://10.0.0.1:7080/v1/nodes &&
				echo accepted || echo rejected
		done | xargs`

	check(t, stolen.prints(useBothKeys, "accepted accepted"))
	run(t, admin.shell("holdfast put greeting hello"))
	run(t, stolen.shell(`
		systemctl stop holdfast-coordinator
		cp -a /var/lib/holdfast/coordinator before
		systemctl start holdfast-coordinator`))
	admin.await(t, "holdfast status | grep -c ^Healthy", "1")

	output := run(t, admin.shell("exec 2>&1"+documented(t, "security.md", "holdfast cert revoke node/n3\n")))
	if !strings.Contains(output, "also runs coordinator/c3,") {
		t.Errorf("got %q, want the machine's coordinator", output)
	}
	follow("holdfast coordinators remove")
	stolen.await(t, useBothKeys, "rejected rejected")

	// The attacker starts the coordinator with a directory that knows nothing of its removal.
	run(t, stolen.shell(`
		systemctl stop holdfast-coordinator
		rm -r /var/lib/holdfast/coordinator
		mv before /var/lib/holdfast/coordinator
		systemctl start holdfast-coordinator`))

	run(t, admin.shell(`sed -i '/id: n3/,+1d; s/id: c3/id: c4/; s/10.0.0.3/10.0.0.4/' .config/holdfast/shop/cluster.yaml`))
	follow("holdfast bundle create shop 10.0.0.4")
	replacement := site.startServer(t, 4)
	site.copy(t, forThisMachine.Replace("holdfast_*_amd64.deb shop-n4.tar"), replacement)
	run(t, replacement.shell("apt install -y ./*.deb; holdfast bundle install shop-n4.tar --timeout 15s"))
	follow("holdfast coordinators add")
	follow("holdfast token list")
	admin.await(t, "holdfast status | grep -c ^Healthy", "1")
	check(t, admin.prints("holdfast get greeting --server 10.0.0.4:7070", "hello"))

	role := rand.Text()
	run(t, admin.shell("holdfast role set "+role+" --grant read:a/"))
	findRole := "grep -rq " + role + " /var/lib/holdfast/coordinator && echo found || echo missing"
	replacement.await(t, findRole, "found")
	check(t, stolen.prints(findRole, "missing"))
}
